//! Decides from the recorded states of topics and partitions whether a switch can proceed: before
//! it stops mirroring, every partition must be MIRRORING. These functions send no requests.

use truemirror_domain::failover::switch::Event;
use truemirror_domain::fill::FillStage;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{PartitionValue, TopicValue};
use truemirror_domain::types::TopicPartition;

/// Rejects a topic that is not being mirrored.
pub(super) fn check_topic(topic: &str, record: &TopicValue) -> Result<(), Event> {
    // Before a mirror starts on a new topic, it stores a claim to check that the reverse mirror
    // does not have the topic. Until then the stored state says STOPPED, although no operator has
    // stopped the topic.
    if record.is_copied() || record.claim.is_some() {
        return Ok(());
    }

    let (code, predicate) = match record.desired {
        DesiredState::Paused => (Code::TopicPaused, "is paused; resume it first"),
        DesiredState::Stopped => (Code::TopicStopped, "was stopped by another command"),
        DesiredState::Mirroring => (Code::AwaitsRepair, "is being recreated or truncated"),
    };
    let reason = Reason::new(code, format!("topic {topic} {predicate}"));
    Err(Event::Blocker(reason))
}

/// Whether mirroring of a healthy partition has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyState {
    /// No process has recorded a state of the partition yet.
    NotBegun,
    Mirroring,
}

/// Checks that a partition is ready for the switch. The error is `Event::Blocker`, which aborts the
/// switch, if the partition will not be MIRRORING soon. It is `Event::Waiting` if the partition is
/// about to be.
pub(super) fn check_partition(
    partition: &TopicPartition,
    value: &PartitionValue,
    topic_record: Option<&TopicValue>,
) -> Result<CopyState, Event> {
    if value.state == PartitionState::Failed {
        let reason = value
            .reason
            .as_deref()
            .map_or_else(|| "the reason is unknown".to_owned(), Reason::to_string);
        return Err(Event::Blocker(
            format!("{partition} is FAILED: {reason}").into(),
        ));
    }

    if value.fill_stage == FillStage::Gap {
        return Err(Event::Waiting(format!("{partition} is filling a gap")));
    }
    if value.fill_stage.needs_cleaner() {
        return Err(Event::Blocker(
            format!(
                "{partition} still has fillers that consumers would see; switch when truemirror \
             describe shows it as MIRRORING"
            )
            .into(),
        ));
    }

    match value.state {
        PartitionState::Unknown => Ok(CopyState::NotBegun),
        PartitionState::Mirroring if topic_record.is_some() => Ok(CopyState::Mirroring),
        state => Err(Event::Waiting(format!("{partition} is {state}"))),
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::state_topic::values::Claim;
    use truemirror_domain::types::TopicId;

    use super::*;

    fn topic(desired: DesiredState) -> TopicValue {
        TopicValue {
            desired,
            ..TopicValue::default()
        }
    }

    fn orders_0() -> TopicPartition {
        TopicPartition::of(&"orders".into(), 0)
    }

    #[test]
    fn a_switch_aborts_if_a_topic_is_not_being_mirrored() {
        let recreating = TopicValue {
            recreating: Some(TopicId([1; 16])),
            ..topic(DesiredState::Mirroring)
        };
        let claimed = TopicValue {
            claim: Some(Claim::First),
            ..topic(DesiredState::Stopped)
        };
        let cases = [
            (topic(DesiredState::Mirroring), None),
            (claimed, None),
            (topic(DesiredState::Paused), Some("resume it first")),
            (topic(DesiredState::Stopped), Some("by another command")),
            (recreating, Some("recreated or truncated")),
        ];
        for (record, expected) in cases {
            match (check_topic("orders", &record), expected) {
                (Ok(()), None) => {}
                (Err(Event::Blocker(reason)), Some(words)) => {
                    assert!(reason.to_string().contains(words), "{reason}");
                }
                (outcome, _) => panic!("{record:?}: {outcome:?}"),
            }
        }
    }

    #[test]
    fn a_switch_needs_every_partition_mirroring_and_free_of_visible_placeholder_records() {
        use PartitionState::{Failed, LogTruncation, Mirroring, Paused, Unknown};

        let record = topic(DesiredState::Mirroring);
        let cases = [
            (Mirroring, FillStage::None, Some(&record), "compares"),
            (Unknown, FillStage::None, Some(&record), "copies first"),
            (Unknown, FillStage::None, None, "copies first"),
            (Mirroring, FillStage::None, None, "waits"),
            (LogTruncation, FillStage::None, Some(&record), "waits"),
            (Paused, FillStage::None, Some(&record), "waits"),
            (Mirroring, FillStage::Gap, Some(&record), "waits"),
            (Unknown, FillStage::Gap, None, "waits"),
            (Failed, FillStage::None, Some(&record), "gives up"),
            (Mirroring, FillStage::Filling, Some(&record), "gives up"),
            (Mirroring, FillStage::Cleaning, Some(&record), "gives up"),
        ];
        for (state, fill_stage, record, expected) in cases {
            let value = PartitionValue {
                state,
                fill_stage,
                ..PartitionValue::default()
            };
            let outcome = match check_partition(&orders_0(), &value, record) {
                Ok(CopyState::Mirroring) => "compares",
                Ok(CopyState::NotBegun) => "copies first",
                Err(Event::Waiting(_)) => "waits",
                Err(Event::Blocker(_)) => "gives up",
                Err(event) => panic!("{event:?}"),
            };
            assert_eq!(outcome, expected, "{state} {fill_stage:?}");
        }
    }
}
