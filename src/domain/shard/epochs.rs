//! Consumers that move to the destination need leader epochs above those they saw on the source. A
//! switch or failover can raise them through leader elections, for which it reorders replicas. This
//! file records the source's epochs, that progress and the original replica order in the state
//! topic. The caller runs the elections.

use std::sync::Arc;

use super::Draft;
use crate::state_topic::notes::Note;
use crate::state_topic::values::{Origin, Raise};
use crate::types::LeaderEpoch;

/// A change to the leader epoch fields in a topic's state record.
#[derive(Clone, Debug)]
pub enum EpochChange {
    /// The source has reported these epochs.
    Source(Vec<LeaderEpoch>),
    /// The last records of all partitions have been mirrored, so the elections can begin.
    Copied,
    /// truemirror is about to change the replica order of these partitions.
    Begin(Vec<Origin>),
    /// The epoch of a partition stays too low, for this reason.
    Fail(Arc<str>),
    /// The elections are over. `left` has the partitions whose replica order is not restored yet.
    /// `was_due` is false if the elections were run only to restore the original leaders and
    /// replica order, and not to raise epochs.
    End { left: Vec<Origin>, was_due: bool },
}

impl Draft<'_> {
    /// Applies `change` to the state record of a topic. Mirroring of the topic may have been
    /// started again in the meantime, which cancels the raising of its epochs. A late change does
    /// not undo that cancellation.
    pub fn change_epochs(&mut self, mirror: &Arc<str>, topic: &Arc<str>, change: EpochChange) {
        let record = self.topic(mirror, topic);
        let is_due = record.is_some_and(|record| record.leader_epochs.raise == Raise::Due);
        if is_due && let EpochChange::Fail(reason) = &change {
            self.set_note(mirror, topic, Note::EpochsNotRaised(Arc::clone(reason)));
        }

        self.update_topic(mirror, topic, |new| {
            let epochs = &mut new.leader_epochs;
            match change {
                EpochChange::Source(source) => epochs.source = source.into(),
                EpochChange::Copied if epochs.raise == Raise::Wanted => epochs.raise = Raise::Due,
                EpochChange::Copied | EpochChange::Fail(_) => {}
                EpochChange::Begin(origins) => epochs.origins = origins.into(),
                EpochChange::End { left, was_due } => {
                    epochs.origins = left.into();
                    if was_due && epochs.raise == Raise::Due {
                        epochs.raise = Raise::Done;
                    }
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::{Shard, TopicChange};
    use crate::state_topic::values::TopicValue;
    use crate::types::BrokerId;

    #[test]
    fn restarting_mirroring_cancels_the_epoch_raise_but_keeps_the_replica_order_to_restore() {
        let shard = Shard::default();
        let m = Arc::from("m");
        let t = Arc::from("t");
        let mut draft = Draft::new(&shard);
        draft.begin_topic(&m, &t);
        draft.change_topic(&m, &t, TopicChange::Stop, None).unwrap();
        draft.update_topic(&m, &t, |new| new.leader_epochs.raise = Raise::Wanted);
        let origin = Origin {
            partition: 0,
            leader: BrokerId(1),
            replicas: vec![BrokerId(1), BrokerId(2)],
        };
        draft.change_epochs(&m, &t, EpochChange::Copied);
        draft.change_epochs(&m, &t, EpochChange::Begin(vec![origin.clone()]));
        assert_eq!(draft.topic(&m, &t).unwrap().leader_epochs.raise, Raise::Due);
        draft
            .change_topic(&m, &t, TopicChange::Start, None)
            .unwrap();
        draft.remember_topic(&m, &t, TopicValue::default());
        draft.change_epochs(&m, &t, EpochChange::Copied);
        let epochs = &draft.topic(&m, &t).unwrap().leader_epochs;
        assert_eq!(epochs.raise, Raise::Off);
        assert_eq!(*epochs.origins, [origin]);
    }
}
