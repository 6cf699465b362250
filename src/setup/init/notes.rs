//! Collects and formats the notes that `truemirror init --from` prints about MirrorMaker 2 settings
//! that it ignores or changes. Settings with the same reason share a line, and warnings come before
//! harmless notes.

/// Whether the operator has to read a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Importance {
    /// Applications may see different behavior than before.
    Warning,
    Harmless,
}

#[derive(Debug)]
struct Note {
    weight: Importance,
    /// What the note is about: settings, lines or connectors.
    subjects: Vec<String>,
    reason: String,
}

/// One note for each reason.
#[derive(Debug, Default)]
pub(super) struct Notes(Vec<Note>);

impl Notes {
    pub(super) fn warn(&mut self, subject: &str, reason: &str) {
        self.add(Importance::Warning, subject, reason);
    }

    pub(super) fn mention(&mut self, subject: &str, reason: &str) {
        self.add(Importance::Harmless, subject, reason);
    }

    /// Notes a key whose value an argument replaces.
    pub(super) fn replaced(&mut self, key: &str, flag: &str) {
        self.warn(key, &format!("{flag} overrides its value"));
    }

    pub(super) fn add(&mut self, weight: Importance, subject: &str, reason: &str) {
        let mut notes = self.0.iter_mut();
        match notes.find(|note| note.weight == weight && note.reason == reason) {
            Some(note) => note.subjects.push(subject.to_owned()),
            None => self.0.push(Note {
                weight,
                subjects: vec![subject.to_owned()],
                reason: reason.to_owned(),
            }),
        }
    }

    /// The warnings, and then the harmless notes. `files` names the input.
    pub(super) fn text(&self, files: &str) -> String {
        let warnings = format!(
            "WARNING: truemirror will behave differently from MirrorMaker 2 for these settings in \
             {files}"
        );
        self.section(Importance::Warning, &warnings)
            + &self.section(
                Importance::Harmless,
                "Settings that are ignored or behave differently (no action needed)",
            )
    }

    fn section(&self, weight: Importance, heading: &str) -> String {
        let notes = self.0.iter().filter(|note| note.weight == weight);
        let lines: Vec<String> = notes.map(Note::line).collect();
        if lines.is_empty() {
            return String::new();
        }
        format!("{heading}:\n  {}\n\n", lines.join("\n  "))
    }
}

impl Note {
    fn line(&self) -> String {
        let mut subjects = self.subjects.clone();
        subjects.sort_unstable();
        subjects.dedup();

        // Text from a file must not be able to send control characters to the terminal.
        format!("{}: {}", subjects.join(", "), self.reason).replace(char::is_control, "?")
    }
}
