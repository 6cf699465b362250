//! Translates topic names for a mirror with `mirror.topics.prefix`, between the original and its
//! prefixed copy. It also detects names that have been through a cycle of mirrors.

use std::sync::Arc;

use crate::topics::desired::may_be_mirrored;

/// `mirror.topics.prefix`. The default changes no name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicPrefix {
    text: Arc<str>,
    state_topic: Arc<str>,
    /// A source name that contains one of these substrings has already been through this mirror, or
    /// originated on the destination.
    loop_marks: Arc<[String]>,
}

impl TopicPrefix {
    /// `text` is the prefix, such as `east.`, and its last character separates the parts of a topic
    /// name. `destination` is the name of the destination cluster.
    pub fn new(text: &str, state_topic: &str, destination: Option<&str>) -> Self {
        let Some(separator) = text.chars().last() else {
            return Self::default();
        };

        let destination_mark = destination.map(|name| format!("{separator}{name}{separator}"));
        let prefix_mark = format!("{separator}{text}");
        Self {
            text: text.into(),
            state_topic: state_topic.into(),
            loop_marks: destination_mark.into_iter().chain([prefix_mark]).collect(),
        }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the name of the state topic. It never gets a prefix.
    pub fn state_topic(&self) -> &str {
        &self.state_topic
    }

    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Returns true if `name` gets no prefix. Topics that are never mirrored, such as internal
    /// ones, keep their names so that truemirror recognises them.
    fn keeps(&self, name: &str) -> bool {
        self.is_empty()
            || name.is_empty()
            || name == &*self.state_topic
            || !may_be_mirrored(name, false)
    }

    /// The name of the copy of `original`.
    pub fn copy(&self, original: &str) -> Arc<str> {
        if self.keeps(original) {
            original.into()
        } else {
            [&self.text, original].concat().into()
        }
    }

    /// The name of the original of `copy`; `None` if the mirror makes no such copy.
    pub fn original<'n>(&self, copy: &'n str) -> Option<&'n str> {
        if self.keeps(copy) {
            Some(copy)
        } else {
            copy.strip_prefix(&*self.text)
        }
    }

    /// Returns the name to use for `copy` in a request or a command to the source. A name without
    /// the prefix is returned unchanged.
    pub fn at_source<'n>(&self, copy: &'n str) -> &'n str {
        self.original(copy).unwrap_or(copy)
    }

    /// True if the source name of `copy` shows that mirroring it would complete a cycle of mirrors.
    pub fn closes_cycle(&self, copy: &str) -> bool {
        self.loop_marks
            .iter()
            .any(|mark| self.at_source(copy).contains(mark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adding_and_removing_the_topic_prefix_round_trips() {
        let prefix = TopicPrefix::new("eu.", "states", None);
        for (original, copy) in [
            ("orders", "eu.orders"),
            ("eu.sales", "eu.eu.sales"),
            ("states", "states"),
            ("__consumer_offsets", "__consumer_offsets"),
            (
                "eu.t.diverged.20260101T000000Z",
                "eu.t.diverged.20260101T000000Z",
            ),
        ] {
            assert_eq!(
                (&*prefix.copy(original), prefix.original(copy)),
                (copy, Some(original))
            );
        }
        assert_eq!(prefix.original("orders"), None);
    }

    #[test]
    fn a_cycle_of_three_prefixed_mirrors_does_not_copy_forever() {
        for (has_names, last) in [(true, "us.eu.orders"), (false, "ap.us.eu.orders")] {
            let mut name: Arc<str> = "orders".into();
            for (text, destination) in [("eu.", "us"), ("us.", "ap"), ("ap.", "eu")].repeat(3) {
                let prefix = TopicPrefix::new(text, "states", has_names.then_some(destination));
                if prefix.closes_cycle(&prefix.copy(&name)) {
                    break;
                }
                name = prefix.copy(&name);
            }
            assert_eq!(&*name, last);
        }
    }
}
