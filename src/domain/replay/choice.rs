//! Decides which rescue topics `truemirror replay` skips, and why. Risky ones, such as those of
//! Kafka Streams changelogs, are replayed only if the operator names them.

use std::fmt;

use crate::topics::applications::{Application, application_of};

/// How the command line selects a rescue topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelectedBy {
    /// `--all`, or a regular expression.
    Pattern,
    /// The name of the topic whose records it has.
    TopicName,
    /// The name of the rescue topic itself.
    OwnName,
}

/// The state of a rescue topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handled {
    NotYet,
    /// A replay has started, but the journal of its progress is lost.
    Unknown,
    /// An operator has dismissed it with `truemirror recover`.
    Acknowledged,
    Replayed,
    /// Its records were saved while the repair was waiting for approval, but none was removed from
    /// the original topic after all.
    Redundant,
    /// It has the records of a topic that was deleted and recreated.
    OldRecords {
        /// The original topic has no other rescue topic, so selecting by that topic's name can only
        /// mean this one.
        is_only_one: bool,
    },
}

/// Why a replay sends nothing of a rescue topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeftOut {
    Replayed,
    Redundant,
    Acknowledged,
    ProgressLost,
    OldRecords,
    Internal(Application),
    /// Only Kafka Streams applications write to the topic.
    StreamsOutput,
}

/// What becomes of a rescue topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    Replay,
    Discard,
    Keep,
}

impl Choice {
    pub const ALL: [Self; 3] = [Self::Replay, Self::Discard, Self::Keep];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Replay => "replay",
            Self::Discard => "discard",
            Self::Keep => "keep",
        }
    }
}

impl LeftOut {
    /// Proposes to discard only records that the active cluster has, or computes again.
    pub const fn proposal(self) -> Choice {
        match self {
            Self::Redundant | Self::StreamsOutput | Self::Internal(Application::Streams) => {
                Choice::Discard
            }
            _ => Choice::Keep,
        }
    }
}

impl fmt::Display for LeftOut {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replayed => {
                formatter.write_str("an earlier run has sent or skipped all of its records")
            }
            Self::Redundant => formatter
                .write_str("its records have stayed in their topic, so there is nothing to replay"),
            Self::Acknowledged => formatter
                .write_str("an operator has dismissed it, and may have sent its records manually"),
            Self::ProgressLost => formatter.write_str(
                "a replay was started but its journal is lost, so the topic may have some or all \
                 of the records",
            ),
            Self::OldRecords => formatter.write_str(
                "these are the records of an earlier topic of this name, which was deleted",
            ),
            Self::StreamsOutput => write!(
                formatter,
                "only Kafka Streams writes to the topic, and {}",
                harm(Application::Streams)
            ),
            Self::Internal(application) => write!(
                formatter,
                "these are internal records of {application}, and {}",
                harm(*application)
            ),
        }
    }
}

/// Describes the harm of replaying old records into an internal topic of this application.
const fn harm(application: Application) -> &'static str {
    match application {
        Application::Streams => {
            "the application recomputes them from its input, so they would be counted twice"
        }
        Application::Connect => "they would roll back the offsets and configs of connectors",
        Application::SchemaRegistry => "their schema ids may belong to other schemas by now",
    }
}

/// Why a rescue topic of `topic` is skipped, if it is. Naming it on the command line overrides the
/// check for internal topics, because an ordinary topic can have a similar name.
pub fn left_out(topic: &str, selected_by: SelectedBy, handled: Handled) -> Option<LeftOut> {
    match (handled, selected_by) {
        (Handled::Replayed, _) => Some(LeftOut::Replayed),
        (Handled::Redundant, _) => Some(LeftOut::Redundant),
        (_, SelectedBy::OwnName)
        | (Handled::NotYet | Handled::OldRecords { is_only_one: true }, SelectedBy::TopicName) => {
            None
        }
        (Handled::OldRecords { .. }, _) => Some(LeftOut::OldRecords),
        (Handled::Unknown, _) => Some(LeftOut::ProgressLost),
        (Handled::Acknowledged, _) => Some(LeftOut::Acknowledged),
        (Handled::NotYet, SelectedBy::Pattern) => application_of(topic).map(LeftOut::Internal),
    }
}

#[cfg(test)]
mod tests {
    use super::Handled::{Acknowledged, NotYet, Replayed};
    use super::SelectedBy::{OwnName, Pattern, TopicName};
    use super::*;

    #[test]
    fn internal_and_dismissed_rescue_topics_are_replayed_only_when_named() {
        let of_streams = Some(LeftOut::Internal(Application::Streams));
        for (topic, selected_by, handled, expected) in [
            ("orders", Pattern, NotYet, None),
            ("a-changelog", Pattern, NotYet, of_streams),
            ("a-changelog", TopicName, NotYet, None),
            ("orders", Pattern, Acknowledged, Some(LeftOut::Acknowledged)),
            (
                "orders",
                TopicName,
                Acknowledged,
                Some(LeftOut::Acknowledged),
            ),
            ("orders", OwnName, Acknowledged, None),
            ("orders", OwnName, Replayed, Some(LeftOut::Replayed)),
        ] {
            let found = left_out(topic, selected_by, handled);
            assert_eq!(found, expected, "{topic} {selected_by:?} {handled:?}");
        }
    }
}
