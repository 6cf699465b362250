//! Parses which topic deletions and truncations `plan`, `start` and `recover` have announced to the
//! operator. The end-to-end simulation then checks that exactly those happened.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;
use tracing::info;

use super::deployment::Outcome;
use crate::kafka::RecordRemoval;

#[derive(Debug, Default)]
pub(super) struct Announcements {
    /// The topics that were announced to be deleted or truncated.
    certain: BTreeSet<(Arc<str>, RecordRemoval)>,
    /// A command has said that it could not compare some logs.
    has_unknown: bool,
    /// The topics whose approval is missing, uncertain or outdated.
    unapproved: BTreeSet<Arc<str>>,
}

impl Announcements {
    /// Reads the announcements in the rows of `plan --json`.
    pub(super) fn of_plan(rows: &[Value]) -> Self {
        let mut announced = Self::default();
        for row in rows {
            let text = |field: &str| row[field].as_str().unwrap();
            if text("what") == "existing topic" {
                info!("plan: {row}");
            }
            match text("action") {
                "recreate" => announced.add(text("name"), RecordRemoval::Deleted),
                "truncate" if !text("remark").contains("will remove 0 records") => {
                    announced.add(text("name"), RecordRemoval::Truncated)
                }
                "unknown" if !text("what").contains("user") => announced.has_unknown = true,
                _ => {}
            }
        }
        announced
    }

    /// Adds the announcements in the output of a command or of its dry run.
    pub(super) fn add_preview(&mut self, output: &str) {
        let previews = output.lines().filter_map(|line| {
            line.split_once(": truemirror would ")
                .or_else(|| line.split_once(": truemirror will "))
        });
        for (topic, words) in previews {
            if words.contains("unknown number") {
                self.has_unknown = true;
            } else if words.starts_with("DELETE") {
                self.add(topic, RecordRemoval::Deleted);
            } else if !words.ends_with("removing 0 records") {
                self.add(topic, RecordRemoval::Truncated);
            }
        }
    }

    /// Takes note of the topics for which a command has advised `recover`, because it could not
    /// compare their logs.
    pub(super) fn add_uncompared(&mut self, output: &str) {
        let topics = output
            .lines()
            .filter_map(|line| line.split_once(": truemirror cannot show the records"));
        self.unapproved
            .extend(topics.map(|(topic, _)| Arc::from(topic)));
    }

    /// Adds the preview of a `recover`. If the command has failed after it, the approval may or may
    /// not have been stored, so the repair may run, or the command may have to be repeated.
    pub(super) fn add_recover(&mut self, topic: &str, outcome: &Outcome) {
        self.add_preview(&outcome.output);
        if outcome.is_done() {
            self.unapproved.remove(topic);
            self.add_uncompared(&outcome.output);
        } else {
            self.unapproved.insert(topic.into());
        }
    }

    /// Takes note that the records to remove have changed since any preview of the topic.
    pub(super) fn add_outdated(&mut self, topic: &str) {
        self.unapproved.insert(topic.into());
    }

    pub(super) fn needs_recover(&self, topic: &str) -> bool {
        self.unapproved.contains(topic)
    }

    pub(super) fn is_approved(&self, topic: &str) -> bool {
        !self.needs_recover(topic) && self.certain.iter().any(|(name, _)| **name == *topic)
    }

    fn add(&mut self, topic: &str, destruction: RecordRemoval) {
        self.certain.insert((topic.into(), destruction));
    }

    /// True if exactly the announced topics have lost records. The `outdated` topics may have kept
    /// them: their source has changed since the announcement, so they may no longer look diverged.
    pub(super) fn are(
        &self,
        destroyed: &BTreeSet<(Arc<str>, RecordRemoval)>,
        outdated: &BTreeSet<Arc<str>>,
    ) -> bool {
        let mut spared = self.certain.difference(destroyed);
        spared.all(|(topic, _)| outdated.contains(topic))
            && (self.has_unknown || destroyed.is_subset(&self.certain))
    }
}
