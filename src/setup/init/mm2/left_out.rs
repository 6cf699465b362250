//! Adds a note for each MirrorMaker 2 setting that the import has not used, so that the operator
//! learns what truemirror ignores. Notes never show values, which may be secrets.

use super::file::{File, Usage};
use super::reasons::{OVERRIDDEN, narrows_flow, reason};
use crate::init::notes::Notes;

/// The maximum length of a word between the dots of a plausible key. The dot-separated parts of a
/// secret token are longer.
const LONGEST_WORD: usize = 30;

/// The message for a line that does not look like a setting. Its text may be part of a secret, so
/// only its number is shown.
pub(super) const DAMAGED: &str = "is not a Kafka setting";
pub(super) const FIX_LINE: &str = "correct it, or end the previous line with a backslash";

/// The clusters of the file, and their roles in the configuration.
pub(super) struct Roles<'a> {
    pub(super) aliases: &'a [&'a str],
    pub(super) sources: &'a [&'a str],
    pub(super) target: &'a str,
    /// The configuration will have mirrors in both directions.
    pub(super) is_pair: bool,
}

/// The part of the file to which a key belongs, by its flow or alias.
enum Scope {
    Imported,
    /// The reverse of an imported flow, in a configuration for both directions.
    Failback,
    Elsewhere,
}

/// Fails if an imported flow has a transform, a predicate, a filter class or an interceptor. The
/// message shows these values, because they name classes and are no secrets.
pub(super) fn refuse_narrowed_flows(file: &File, roles: &Roles<'_>) -> Result<(), String> {
    let mut settings = Vec::new();
    for entry in file.entries() {
        let (scope, name) = roles.scoped(&entry.key);
        // Connectors that disagree have a value in at least one of them.
        let value = if entry.is_disputed {
            "..."
        } else {
            entry.written.trim()
        };
        if !matches!(scope, Scope::Elsewhere) && narrows_flow(name, value) {
            settings.push(format!("{} = {}", entry.key, value.escape_debug()));
        }
    }
    if settings.is_empty() {
        return Ok(());
    }

    Err(format!(
        "truemirror copies records unchanged, so it would copy data that these settings mask or \
         drop: {}. In a copy of the file, exclude the topics and groups that must not be copied as \
         they are, remove these settings, and import that copy",
        settings.join("; ")
    ))
}

pub(super) fn note(file: &File, roles: &Roles<'_>, notes: &mut Notes) {
    for entry in file.entries().filter(|entry| entry.usage() != Usage::Taken) {
        let key = &entry.key;
        let (scope, name) = roles.scoped(key);
        if let Some(line) = entry.line
            && !is_plausible_key(name)
        {
            notes.warn(&format!("line {line} {DAMAGED}"), FIX_LINE);
            continue;
        }

        let reason = reason(name, (!entry.is_disputed).then_some(entry.written.as_str()));
        match scope {
            _ if entry.usage() == Usage::Overridden => notes.mention(key, OVERRIDDEN),
            Scope::Imported => notes.add(reason.weight, key, reason.text),
            Scope::Failback => notes.add(
                reason.weight,
                key,
                "ignored, because both directions of a pair use the same settings",
            ),
            Scope::Elsewhere => {
                notes.mention(key, "this configuration does not have that flow or cluster");
            }
        }
    }
}

/// True if `name` looks like the name of a setting, and so is safe to print. If a line continuation
/// is missing within a secret, the rest of the secret parses as a key.
pub(super) fn is_plausible_key(name: &str) -> bool {
    const WORDS: [&str; 8] = [
        "clusters",
        "enabled",
        "groups",
        "listeners",
        "name",
        "predicates",
        "topics",
        "transforms",
    ];

    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._->".contains(c);
    let is_dotted = name.contains('.')
        && name.chars().all(is_plain)
        && name.split('.').all(|word| word.len() <= LONGEST_WORD);
    is_dotted || WORDS.contains(&name)
}

impl Roles<'_> {
    /// The scope of a key, and the key without its flow or alias.
    fn scoped<'k>(&self, key: &'k str) -> (Scope, &'k str) {
        // One alias can begin with another, so take the longest match.
        let after_alias = |text: &'k str, mark: &str| {
            let aliases = self.aliases.iter();
            aliases
                .filter_map(|alias| Some((*alias, text.strip_prefix(*alias)?.strip_prefix(mark)?)))
                .max_by_key(|(alias, _)| alias.len())
        };

        if let Some((from, rest)) = after_alias(key, "->")
            && let Some((to, name)) = after_alias(rest, ".")
        {
            let scope = if self.sources.contains(&from) && to == self.target {
                Scope::Imported
            } else if self.is_pair && self.sources.contains(&to) && from == self.target {
                Scope::Failback
            } else {
                Scope::Elsewhere
            };
            return (scope, name);
        }

        match after_alias(key, ".") {
            Some((alias, name)) if alias == self.target || self.sources.contains(&alias) => {
                (Scope::Imported, name)
            }
            Some((_, name)) => (Scope::Elsewhere, name),
            None => (Scope::Imported, key),
        }
    }
}
