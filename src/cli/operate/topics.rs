//! The `--topics` and `--all` flags, and how they resolve to the topics that a command changes. A
//! topic given by name is always included. A topic that only matches a pattern is skipped if the
//! command would not change it.

use std::sync::Arc;

use clap::Args;
use truemirror_terminal::selection::{Selection, topic_list};
use truemirror_wire::mirror_rpc::{DescribedMirror, DescribedMirrorTopic};

/// The topics of a command.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = false)]
pub struct TopicArgs {
    /// Names, or regular expressions for whole names, separated by commas; repeatable
    ///
    /// A value that contains only the characters of topic names (a-z A-Z 0-9 . _ -) is a name.
    /// Anything else is a regular expression, which skips topics that the command would not change.
    #[arg(long, short, value_name = "LIST", value_parser = topic_list)]
    pub topics: Vec<String>,
    /// All topics of the mirror that the command would change
    #[arg(long)]
    pub all: bool,
}

impl TopicArgs {
    pub(crate) fn selection(&self) -> Selection {
        let selection = Selection::of(&self.topics);
        if self.all {
            selection.with_all_topics()
        } else {
            selection
        }
    }

    pub(crate) const fn select_all_unless_named(&mut self) {
        self.all |= self.topics.is_empty();
    }
}

/// The topics of a selection.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Resolved {
    /// Topics to change, sorted, without duplicates.
    pub(super) topics: Vec<Arc<str>>,
    /// Topics that match, but that the command would not change.
    pub(super) left_out: Vec<Arc<str>>,
}

impl Resolved {
    pub(super) fn is_left_out(&self, topic: &Arc<str>) -> bool {
        // `left_out` is sorted, because the merged description of a mirror is.
        self.left_out.binary_search(topic).is_ok()
    }
}

/// The topics of `mirror` in `selection`. A topic that only a pattern matches is left out unless
/// the command `applies` to it.
pub(super) fn resolve(
    selection: &Selection,
    mirror: Option<&DescribedMirror>,
    applies: impl Fn(&DescribedMirrorTopic) -> bool,
) -> Resolved {
    let mut resolved = Resolved {
        topics: selection.names.clone(),
        left_out: Vec::new(),
    };

    let known = mirror.map(|mirror| mirror.topics.as_slice());
    for topic in known.unwrap_or_default() {
        let name = &topic.topic_name;
        if !selection.patterns.matches(name) {
            continue;
        }
        if applies(topic) {
            resolved.topics.push(Arc::clone(name));
        } else if !selection.name_set.contains(name) {
            resolved.left_out.push(Arc::clone(name));
        }
    }

    resolved.topics.sort();
    resolved.topics.dedup();
    resolved
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn topics_that_a_command_would_not_change_are_left_out_unless_they_are_named() {
        let topic = |name: &str, desired_state| DescribedMirrorTopic {
            topic_name: name.into(),
            desired_state,
            ..DescribedMirrorTopic::default()
        };
        let mirror = DescribedMirror {
            topics: vec![
                topic("a", 2),
                topic("b", 4),
                topic("c", 4),
                topic("other", 4),
            ],
            ..DescribedMirror::default()
        };
        let paused = |topic: &DescribedMirrorTopic| topic.desired_state == 4;
        let resolved = |list: &[&str]| {
            let found = resolve(&Selection::of(&texts(list)), Some(&mirror), paused);
            (found.topics.join(" "), found.left_out.join(" "))
        };
        assert_eq!(resolved(&["[a-z]"]), ("b c".into(), "a".into()));
        assert_eq!(resolved(&["[a-z]", "a"]), ("a b c".into(), String::new()));
        assert_eq!(
            resolved(&["nobody", "b"]),
            ("b nobody".into(), String::new())
        );
        assert_eq!(resolved(&["zz.*"]), (String::new(), String::new()));
    }
}
