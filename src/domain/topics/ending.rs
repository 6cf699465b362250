//! Decides when to delete the state records of a topic, because the topic is gone. They belong to a
//! source and a destination topic ID, not to a name, so they must not be applied to a recreated
//! topic.

use crate::state_topic::state::{DesiredState, PartitionState};
use crate::state_topic::unmirrored::Unmirrored;
use crate::state_topic::values::TopicValue;
use crate::topics::desired::{TopicIdentity, compare_topic_ids};
use crate::types::TopicId;

/// Returns true if the topic with the ID `known` was deleted or recreated. `listed` is the ID that
/// the cluster's metadata now has under the topic's name.
pub fn is_gone(known: TopicId, listed: Option<TopicId>) -> bool {
    compare_topic_ids(known, listed, 0) != TopicIdentity::Same
}

/// Returns true if the state records of a topic must be deleted. `source` and `destination` are the
/// IDs that the clusters list under the name. The outer `None` of `source` means that the source is
/// unreachable. `has_pair` is true if the mirror is part of a pair.
///
/// State records are deleted only if their destination topic is gone. They hold the original values
/// of the configs that truemirror overrides on that topic, and say how far it was mirrored, so they
/// are needed while it exists. An unreachable source never counts as having lost the topic.
pub fn has_ended(
    record: &TopicValue,
    source: Option<Option<TopicId>>,
    destination: Option<TopicId>,
    has_pair: bool,
) -> bool {
    let lost_source = source.is_some_and(|listed| is_gone(record.source_topic_id, listed));
    if !has_pair {
        // The state record stays if mirroring of the topic was stopped, or if the destination has a
        // new topic with this name. Clients may be writing to such a topic, and without the state
        // record this mirror would start mirroring into it.
        return lost_source && destination.is_none() && record.is_unfinished();
    }

    // All that is left of stopping the mirroring is to restore the topic's configs and ACLs, which
    // is moot once the destination topic is deleted. The exception is a topic that truemirror is
    // recreating itself, because that one is missing on purpose.
    let has_nothing_to_stop = destination.is_none()
        && record.is_to_be_given_back()
        && record.recreating.is_none()
        && !record.destination_topic_id.is_zero();
    has_nothing_to_stop || (lost_source && is_gone(record.destination_topic_id, destination))
}

/// For a topic that is no longer mirrored, returns true if the copy that was kept on the
/// destination is gone. Its state records must then be deleted too, whatever the source has.
/// Without a pair, they are kept while another topic has the name, as in [`has_ended`].
pub fn is_kept_copy_gone(note: &Unmirrored, destination: Option<TopicId>, has_pair: bool) -> bool {
    destination.is_none() || (has_pair && is_gone(note.ids.destination, destination))
}

/// Returns true if a switch or failover in a pair is waiting for a partition in this stored `state`
/// to stop mirroring, although its topic is gone from the destination.
///
/// Topic IDs are not compared: the state record may lack the ID of the destination topic, if that
/// topic was deleted before truemirror applied its config overrides.
pub fn waits_for_deleted_copy(
    record: &TopicValue,
    state: PartitionState,
    destination: Option<TopicId>,
) -> bool {
    // The topic may also be missing because it is about to be created: a switch or failover first
    // mirrors a topic that is new on the source, and first completes a recreation.
    let is_stopped = record.desired == DesiredState::Stopped
        && record.stop_adds.is_none()
        && record.recreating.is_none();
    let is_unfinished = !matches!(state, PartitionState::Unknown | PartitionState::Stopped);

    is_stopped && is_unfinished && destination.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_topic::state::DesiredState::{Mirroring, Stopped};
    use crate::state_topic::values::Addition;

    #[test]
    fn state_records_are_deleted_once_the_topic_is_gone_from_both_clusters() {
        let [same, other] = [1, 2].map(|byte| Some(TopicId([byte; 16])));
        for (desired, is_held, source, destination, wanted) in [
            (Mirroring, true, Some(None), None, [true, true]),
            (Mirroring, true, Some(other), None, [true, true]),
            (Mirroring, true, Some(other), other, [false, true]),
            (Mirroring, true, Some(None), same, [false, false]),
            (Mirroring, true, Some(same), None, [false, false]),
            (Mirroring, true, None, None, [false, false]),
            (Stopped, true, None, None, [false, true]),
            (Stopped, false, None, None, [false, false]),
            (Stopped, false, Some(None), None, [false, true]),
            (Stopped, false, Some(other), same, [false, false]),
        ] {
            let record = TopicValue {
                desired,
                source_topic_id: TopicId([1; 16]),
                destination_topic_id: TopicId([1; 16]),
                restored_configs: Vec::from_iter(is_held.then(|| ("retention.ms".into(), None))),
                ..TopicValue::default()
            };
            let found =
                [false, true].map(|has_pair| has_ended(&record, source, destination, has_pair));
            assert_eq!(
                found, wanted,
                "{desired} {is_held} {source:?} {destination:?}"
            );
        }
    }

    #[test]
    fn detects_a_failover_that_waits_for_a_deleted_destination_topic() {
        use PartitionState::{Failed, Stopping, Unknown};
        let copy = Some(TopicId([1; 16]));
        for (desired, stop_adds, state, destination, wanted) in [
            (Stopped, None, Failed, None, true),
            (Stopped, None, Stopping, None, true),
            (Stopped, None, Stopping, copy, false),
            (Stopped, None, Unknown, None, false),
            (Stopped, None, PartitionState::Stopped, None, false),
            (Stopped, Some(Addition::Topic), Failed, None, false),
            (Mirroring, None, Failed, None, false),
        ] {
            let record = TopicValue {
                desired,
                stop_adds,
                ..TopicValue::default()
            };
            let found = waits_for_deleted_copy(&record, state, destination);
            assert_eq!(found, wanted, "{desired} {state} {destination:?}");
        }
    }
}
