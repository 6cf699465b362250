//! What the owner of a partition knows about its entry in the state topic: the state that the
//! operator wants, the recorded state, and the write that is queued or in flight. Writes are
//! coalesced, but a known data loss is never dropped. The caller sends the writes.

use crate::fill::ControlRecords;
use crate::reasons::Reason;
use crate::shard::PartitionWrite;
use crate::state_topic::state::{DesiredState, PartitionState};
use crate::state_topic::values::{DataLoss, PartitionValue, TopicValue};
use crate::types::TopicId;

/// What the topic's entry in the state topic asks of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Desired {
    /// The state that the operator wants.
    pub state: DesiredState,
    /// The id of the destination topic, while truemirror recreates or truncates this topic.
    pub recreating: Option<TopicId>,
    /// An ACL denies writes to the topic.
    pub write_denied: bool,
    /// Mirroring of the topic is being stopped, and this waits for partitions that are new on the
    /// source.
    pub stop_waits: bool,
}

impl Desired {
    pub fn of(topic: &TopicValue, recorded: PartitionState) -> Self {
        Self {
            state: topic.desired_of(recorded),
            recreating: topic.recreating,
            write_denied: topic.denies_writes(),
            stop_waits: topic.stop_adds.is_some(),
        }
    }
}

/// A partition's state in the state topic, as far as this process knows it, and the next write.
#[derive(Clone, Debug, Default)]
pub struct Recorded {
    value: PartitionValue,
    queued: Option<PartitionWrite>,
    is_writing: bool,
}

impl Recorded {
    pub fn value(&self) -> &PartitionValue {
        &self.value
    }

    pub fn is_writing(&self) -> bool {
        self.is_writing
    }

    /// True if no write is queued or in flight.
    pub fn is_settled(&self) -> bool {
        !self.is_writing && self.queued.is_none()
    }

    /// True if the state topic has `state`, and no write will change it.
    pub fn is_settled_at(&self, state: PartitionState) -> bool {
        self.value.state == state && self.is_settled()
    }

    /// Returns the known data loss of the partition, whether or not it is in the state topic yet.
    pub fn data_loss(&self) -> DataLoss {
        let queued = self.queued.as_ref().and_then(|write| write.data_loss);
        queued.unwrap_or(self.value.data_loss)
    }

    /// True if the partition has a known gap that may not be in the state topic yet.
    pub fn may_lack_gap(&self) -> bool {
        self.data_loss().gap.is_some() && !self.is_settled()
    }

    /// Queues a write. It replaces a write that has not been sent, because only the newest state
    /// counts. The data loss and the stage of filling empty offsets are
    /// [kept](PartitionWrite::in_place_of) from the replaced write.
    pub fn queue(&mut self, write: PartitionWrite) {
        self.queued = Some(write.in_place_of(self.queued.take().unwrap_or_default()));
    }

    /// Queues a write of `data_loss`, or returns false if it is already known. Writing it again
    /// would bring back a loss that an operator has just acknowledged.
    pub fn queue_data_loss(&mut self, data_loss: DataLoss) -> bool {
        let is_new = data_loss != self.data_loss();
        if is_new {
            self.queued.get_or_insert_default().data_loss = Some(data_loss);
        }
        is_new
    }

    /// Like [`Self::data_loss`], for the control records.
    pub fn control_records(&self) -> ControlRecords {
        let queued = self.queued.as_ref().and_then(|write| write.control_records);
        queued.unwrap_or(self.value.control_records)
    }

    pub fn queue_control_records(&mut self, control_records: ControlRecords) -> bool {
        let is_new = control_records != self.control_records();
        if is_new {
            self.queued.get_or_insert_default().control_records = Some(control_records);
        }
        is_new
    }

    /// Takes the queued write for a request.
    pub fn begin_write(&mut self) -> Option<PartitionWrite> {
        let mut write = self.queued.take()?;
        // These losses count as known from now on. New losses are added to them and written next.
        self.value.data_loss = write.data_loss.unwrap_or(self.value.data_loss);

        self.value.control_records = write.control_records.unwrap_or(self.value.control_records);
        write.expected_state_epoch = Some(self.value.state_epoch);
        self.is_writing = true;
        Some(write)
    }

    pub fn accepted(&mut self, write: &PartitionWrite, state_epoch: i32) {
        self.is_writing = false;
        if let Ok(value) = self.value.after(write) {
            self.value = PartitionValue {
                state_epoch,
                ..value
            };
        }
    }

    /// Handles a rejected write. Only its data loss and its control records are written again, on
    /// top of the state that is [read](Self::read) next.
    pub fn refused(&mut self, write: &PartitionWrite) {
        let later = self.queued.take().unwrap_or_default();
        let kept = PartitionWrite {
            data_loss: later.data_loss.or(write.data_loss),
            control_records: later.control_records.or(write.control_records),
            ..PartitionWrite::default()
        };
        self.queued = (kept != PartitionWrite::default()).then_some(kept);
    }

    /// Queues the write again, because the process that writes this part of the state topic has not
    /// responded.
    pub fn postponed(&mut self, write: PartitionWrite) {
        self.is_writing = false;
        self.queued = Some(self.queued.take().unwrap_or_default().in_place_of(write));
    }

    pub fn read(&mut self, value: PartitionValue) {
        self.is_writing = false;
        self.value = value;
    }
}

/// Returns a write of FAILED. `attempts` is the number of failures in a row, or `None` if an
/// operator has to act.
pub fn write_failed(reason: &Reason, attempts: Option<u32>) -> PartitionWrite {
    let counted = |attempts| i16::try_from(attempts).unwrap_or(i16::MAX);
    PartitionWrite {
        reason: Some(reason.clone().into()),
        retry_attempt: Some(attempts.map_or(-1, counted)),
        ..write_state(PartitionState::Failed)
    }
}

/// A write that only changes the state.
pub fn write_state(state: PartitionState) -> PartitionWrite {
    PartitionWrite {
        state: Some(state),
        ..PartitionWrite::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_offsets_stay_queued_for_the_state_topic_however_an_earlier_write_ends() {
        type Ending = fn(&mut Recorded, PartitionWrite);
        let postponed: Ending = Recorded::postponed;
        let refused: Ending = |recorded, write| recorded.refused(&write);
        let accepted: Ending = |recorded, write| recorded.accepted(&write, 2);
        // A later gap, the outcome of the first write, and the gap that must still be written.
        for (more, ending, wanted) in [
            (None, postponed, (10, 20)),
            (None, refused, (10, 20)),
            (Some((30, 40)), postponed, (10, 40)),
            (Some((30, 40)), refused, (10, 40)),
            (Some((30, 40)), accepted, (10, 40)),
        ] {
            let mut recorded = Recorded::default();
            recorded.queue_data_loss(DataLoss::default().with_gap(10, 20));
            let first = recorded.begin_write().unwrap();
            match more {
                Some((from, end)) => {
                    assert!(recorded.queue_data_loss(recorded.data_loss().with_gap(from, end)))
                }
                None => recorded.queue(write_state(PartitionState::Pausing)),
            }
            ending(&mut recorded, first);
            assert_eq!(
                recorded.queued.unwrap().data_loss.unwrap().gap,
                Some(wanted)
            );
        }
    }
}
