//! Decides whether the records of a topic have outlived it. They belong to two topic ids, not to a
//! name. Must not list a cluster.

use crate::state_topic::state::{DesiredState, PartitionState};
use crate::state_topic::unmirrored::Unmirrored;
use crate::state_topic::values::TopicValue;
use crate::topics::desired::{TopicIdentity, compare_topic_ids};
use crate::types::TopicId;

/// True if a cluster that lists `listed` under a name has lost the `known` topic.
pub fn is_gone(known: TopicId, listed: Option<TopicId>) -> bool {
    compare_topic_ids(known, listed, 0) != TopicIdentity::Same
}

/// True if the records of a topic must go. `source` and `destination` are the ids that the clusters
/// list under the name. The outer `None` of `source` says that the source does not answer.
///
/// The records go only if the destination topic that they are about is gone. So no held config is
/// left to set back, and no copy loses its history. A silent source never counts as a loss.
pub fn has_ended(
    record: &TopicValue,
    source: Option<Option<TopicId>>,
    destination: Option<TopicId>,
    has_pair: bool,
) -> bool {
    let lost_source = source.is_some_and(|listed| is_gone(record.source_topic_id, listed));
    if !has_pair {
        // Only the record keeps this mirror away from a stopped topic, and from a new topic of the
        // destination.
        return lost_source && destination.is_none() && record.is_unfinished();
    }

    // The stop would only give the topic back, and the topic is deleted. During a recreation it is
    // missing on purpose.
    let has_nothing_to_stop = destination.is_none()
        && record.is_to_be_given_back()
        && record.recreating.is_none()
        && !record.destination_topic_id.is_zero();
    has_nothing_to_stop || (lost_source && is_gone(record.destination_topic_id, destination))
}

/// True if the copy of a topic that is no longer mirrored is gone, so that its records must go too,
/// whatever the source has. Without a pair, they stay while another topic has the name, as in
/// [`has_ended`].
pub fn is_kept_copy_gone(note: &Unmirrored, destination: Option<TopicId>, has_pair: bool) -> bool {
    destination.is_none() || (has_pair && is_gone(note.ids.destination, destination))
}

/// True if the stop of a pair waits for a partition with this recorded `state`, although the
/// destination has lost its topic. The record need not know that topic: it can have been deleted
/// before its configs were held.
pub fn waits_for_deleted_copy(
    record: &TopicValue,
    state: PartitionState,
    destination: Option<TopicId>,
) -> bool {
    // A stop that adds the topic or ends a recreation is about to create it.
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
    fn records_end_with_both_of_their_topics() {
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
    fn a_stop_does_not_wait_for_a_copy_that_was_deleted_before_its_hold() {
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
