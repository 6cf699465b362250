//! Names and patterns of topics on the command line (`--topics`). Must not know which topics exist.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_config::{NamePatterns, split_list};
use truemirror_wire::mirror_rpc::ALL_TOPICS;

/// Checks the value of one `--topics`.
pub fn topic_list(text: &str) -> Result<String, String> {
    for part in split_list(text) {
        if part.is_empty() {
            return Err("an empty name".to_owned());
        }
        if !is_name(part) {
            NamePatterns::default()
                .push(part)
                .map_err(|error| error.to_string())?;
        }
    }
    Ok(text.to_owned())
}

/// In a name, a dot is only a dot: `stop --topics orders.eu` must not stop `orders-eu`.
fn is_name(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    text.chars().all(plain)
}

/// The expression that matches only this name.
pub fn literal(name: &str) -> String {
    name.replace('.', r"\.")
}

/// Names and patterns of topics.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Sent to the server as they are, known or not.
    pub names: Vec<Arc<str>>,
    /// The same names, for a quick look-up.
    pub name_set: BTreeSet<Arc<str>>,
    /// Matched against the known topics.
    pub patterns: NamePatterns,
}

impl Selection {
    pub fn new(topics: &[String], all: bool) -> Self {
        let mut selection = Self::default();
        for text in topics.iter().flat_map(|list| split_list(list)) {
            if is_name(text) {
                selection.names.push(Arc::from(text));
            } else {
                // Checked by clap already.
                selection.patterns.push(text).ok();
            }
        }
        selection.name_set = selection.names.iter().cloned().collect();
        if all {
            selection.patterns.push(ALL_TOPICS).ok();
        }
        selection
    }

    /// The selection as expressions for `mirror.topics.include`.
    pub fn included(&self) -> Vec<String> {
        let names = self.names.iter().map(|name| literal(name));
        names
            .chain(self.patterns.texts().map(ToOwned::to_owned))
            .collect()
    }

    /// True if the selection depends on the known topics.
    pub fn has_patterns(&self) -> bool {
        self.patterns.texts().next().is_some()
    }

    /// True if the topic `name` is selected.
    pub fn means(&self, name: &str) -> bool {
        self.name_set.contains(name) || self.patterns.matches(name)
    }

    /// The patterns for a message.
    pub fn texts(&self) -> String {
        let quoted: Vec<String> = self
            .patterns
            .texts()
            .map(|text| format!("{text:?}"))
            .collect();
        quoted.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn names_mean_themselves_and_patterns_whole_names() {
        let selection = Selection::new(&texts(&["a.b", "x-.*"]), false);
        for (name, wanted) in [
            ("a.b", true),
            ("a-b", false),
            ("x-", true),
            ("x-1", true),
            ("yx-1", false),
        ] {
            assert_eq!(selection.means(name), wanted, "{name}");
        }
        assert_eq!(selection.texts(), "\"x-.*\"");
        assert!(Selection::new(&[], true).means("anything"));
        for bad in ["", "a,", "(", "a)|(b"] {
            assert!(topic_list(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn commas_separate_names_but_not_the_numbers_of_a_pattern() {
        for (text, wanted) in [
            ("a,b.c", &["a", "b.c"][..]),
            ("a, b ", &["a", "b"]),
            ("x{1,3},y", &["x{1,3}", "y"]),
            ("[,a]+", &["[,a]+"]),
        ] {
            assert_eq!(split_list(text).collect::<Vec<_>>(), wanted);
            assert!(topic_list(text).is_ok(), "{text}");
        }
    }
}
