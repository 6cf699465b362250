//! The settings of an `mm2.properties` that is being imported, and which of them the import has
//! used (*taken*). A setting counts as taken only once its value is requested. All others are
//! reported to the operator, so none is silently dropped. Messages never include values, which may
//! be secrets.

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use truemirror_config::{Properties, resolved, split_list};

/// The use that the import has made of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    Unread,
    /// Another key for the same setting takes precedence.
    Overridden,
    Taken,
}

pub(super) struct Entry {
    pub(super) key: String,
    /// The value with its placeholders.
    pub(super) written: String,
    /// The line in the file; `None` if the setting was converted from a connector's config.
    pub(super) line: Option<usize>,
    /// Several imported connectors give this setting different values.
    pub(super) is_disputed: bool,
    usage: Cell<Usage>,
    resolved: OnceCell<String>,
    /// The whole file, whose `config.providers` are needed to resolve placeholders.
    properties: Rc<Properties>,
}

pub(in crate::init) struct File(BTreeMap<String, Entry>);

impl File {
    pub(super) fn new(properties: &Properties) -> Self {
        let properties = Rc::new(properties.clone());
        let entries = properties.iter().map(|(key, value)| {
            let entry = Entry {
                key: key.to_owned(),
                written: value.to_owned(),
                line: properties.line_of(key),
                is_disputed: false,
                usage: Cell::new(Usage::Unread),
                resolved: OnceCell::new(),
                properties: Rc::clone(&properties),
            };
            (key.to_owned(), entry)
        });
        Self(entries.collect())
    }

    /// For properties converted from connectors, whose line numbers match none of the operator's
    /// files.
    pub(super) fn from_connectors(properties: &Properties, disputed: &BTreeSet<String>) -> Self {
        let mut file = Self::new(properties);
        for entry in file.0.values_mut() {
            entry.line = None;
            entry.is_disputed = disputed.contains(&entry.key);
        }
        file
    }

    /// Takes the first of `keys` that the file has.
    pub(super) fn take(&self, keys: &[impl AsRef<str>]) -> Option<&Entry> {
        let mut present = keys.iter().filter_map(|key| self.0.get(key.as_ref()));
        let winner = present.next()?;
        winner.usage.set(Usage::Taken);

        for other in present {
            other.usage.set(other.usage().max(Usage::Overridden));
        }
        Some(winner)
    }

    /// All keys. This takes none of them.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.values()
    }
}

impl Entry {
    pub(super) fn usage(&self) -> Usage {
        self.usage.get()
    }

    /// Returns the value, and resolves its placeholders at the first use. The import never calls
    /// this for a security setting, so it reads no secret from a file or a variable.
    fn value(&self) -> &str {
        self.resolved
            .get_or_init(|| resolved(&self.written, &self.properties))
    }

    /// The value, unless it still has a placeholder.
    pub(super) fn text(&self) -> Result<&str, String> {
        if self.value().contains("${") {
            return Err(self.fault("has a placeholder that cannot be resolved here"));
        }
        Ok(self.value())
    }

    /// The value as `parse` reads it. `allowed` describes the values that it accepts.
    pub(super) fn parsed<'e, T>(
        &'e self,
        allowed: &str,
        parse: impl FnOnce(&'e str) -> Option<T>,
    ) -> Result<T, String> {
        parse(self.text()?).ok_or_else(|| match self.stray_text() {
            Some(cause) => self.fault(&format!("must be {allowed}; {cause}")),
            None => self.fault(&format!("must be {allowed}")),
        })
    }

    pub(super) fn flag(&self) -> Result<bool, String> {
        self.parsed("true or false", |text| {
            text.to_ascii_lowercase().parse().ok()
        })
    }

    /// Detects a trailing comment or quotes, which Java treats as part of the value.
    pub(super) fn stray_text(&self) -> Option<&'static str> {
        let mut words = self.value().split_whitespace();
        if words.any(|word| word.starts_with('#') || word.starts_with("//")) {
            Some("a trailing comment is part of the value: move it to its own line")
        } else if self.value().starts_with(['"', '\'', '“', '„', '‘']) {
            Some("quotes are part of the value: remove them")
        } else {
            None
        }
    }

    fn fault(&self, text: &str) -> String {
        match self.line {
            Some(line) => format!("line {line}: {} {text}", self.key),
            None => format!("{} {text}", self.key),
        }
    }
}

/// The items of a value with commas.
pub(super) fn items(list: &str) -> Vec<&str> {
    split_list(list).filter(|item| !item.is_empty()).collect()
}
