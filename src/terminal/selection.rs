//! Parses `--topics`: a comma-separated list of topic names and regular expressions. A value with
//! only the characters of topic names is a literal name, and anything else must match a whole name.
//! This file does not know which topics exist.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_config::{NamePatterns, split_list};
use truemirror_wire::mirror_rpc::ALL_TOPICS;

/// Why the value of `--topics` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum TopicListError {
    #[error("an empty name")]
    EmptyName,
    /// The message of the parser for regular expressions.
    #[error("{0}")]
    BadPattern(String),
}

/// Checks the value of one `--topics`.
pub fn topic_list(text: &str) -> Result<String, TopicListError> {
    for part in split_list(text) {
        if part.is_empty() {
            return Err(TopicListError::EmptyName);
        }
        if !is_name(part) {
            NamePatterns::default()
                .push(part)
                .map_err(|error| TopicListError::BadPattern(error.to_string()))?;
        }
    }
    Ok(text.to_owned())
}

/// True if `text` is a literal topic name and not a regular expression. A dot alone does not make
/// it one: `stop --topics orders.eu` must not stop `orders-eu`.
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
    /// The literal names. They are sent to the truemirror server as they are, whether or not such
    /// topics exist.
    pub names: Vec<Arc<str>>,
    /// The same names, for a quick look-up.
    pub name_set: BTreeSet<Arc<str>>,
    /// The regular expressions. They are matched against the topics that are known to exist.
    pub patterns: NamePatterns,
}

impl Selection {
    /// The topics of these lists, which [`topic_list`] has accepted.
    pub fn of(lists: &[String]) -> Self {
        let mut selection = Self::default();
        for text in lists.iter().flat_map(|list| split_list(list)) {
            if is_name(text) {
                selection.names.push(Arc::from(text));
            } else {
                // `topic_list` has compiled this pattern before, so there is no error.
                selection.patterns.push(text).ok();
            }
        }
        selection.name_set = selection.names.iter().cloned().collect();
        selection
    }

    /// Like [`Self::of`], but without a list all topics are selected.
    pub fn from_lists_or_all(lists: &[String]) -> Self {
        let selection = Self::of(lists);
        if lists.is_empty() {
            selection.with_all_topics()
        } else {
            selection
        }
    }

    pub fn with_all_topics(mut self) -> Self {
        self.patterns.push(ALL_TOPICS).ok();
        self
    }

    /// The selection as expressions for `mirror.topics.include`.
    pub fn included(&self) -> Vec<String> {
        let names = self.names.iter().map(|name| literal(name));
        names
            .chain(self.patterns.texts().map(ToOwned::to_owned))
            .collect()
    }

    /// True if the selection has regular expressions, so that resolving it needs a list of topics.
    pub fn has_patterns(&self) -> bool {
        self.patterns.texts().next().is_some()
    }

    /// True if the topic `name` is selected.
    pub fn contains(&self, name: &str) -> bool {
        self.name_set.contains(name) || self.patterns.matches(name)
    }

    /// Formats the patterns for a message, quoted and separated by commas.
    pub fn quoted_patterns(&self) -> String {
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
    fn names_match_literally_and_patterns_must_match_the_whole_name() {
        let selection = Selection::of(&texts(&["a.b", "x-.*"]));
        for (name, wanted) in [
            ("a.b", true),
            ("a-b", false),
            ("x-", true),
            ("x-1", true),
            ("yx-1", false),
        ] {
            assert_eq!(selection.contains(name), wanted, "{name}");
        }
        assert_eq!(selection.quoted_patterns(), "\"x-.*\"");
        assert!(Selection::from_lists_or_all(&[]).contains("anything"));
        for bad in ["", "a,", "(", "a)|(b"] {
            assert!(topic_list(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn commas_separate_names_except_inside_a_regex_quantifier_or_class() {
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
