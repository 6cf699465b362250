//! Writes the state of a mirrored partition, such as MIRRORING or FAILED, to the state topic. A
//! write is checked against the allowed transitions and, as a compare-and-set, against the record's
//! state epoch.
//!
//! The record's `FillStage` says whether the log may still hold fillers that consumers can see.

use std::sync::Arc;

use super::{Draft, Refusal};
use crate::failback::history::History;
use crate::fill::{ControlRecords, FillStage};
use crate::reasons::Reason;
use crate::state_topic::state::PartitionState;
use crate::state_topic::values::{
    DataLoss, Divergence, LastMirrorEpochsValue, MirrorPartition, PartitionValue, StateKey,
    StateValue,
};
use crate::types::LeaderEpoch;

/// A change of one partition. `None` keeps the current value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionWrite {
    /// The new state.
    pub state: Option<PartitionState>,
    /// Reject the write if the state epoch is different.
    pub expected_state_epoch: Option<i32>,
    /// The reason why the partition is FAILED.
    pub reason: Option<Arc<Reason>>,
    /// Where the log differs from the source's, if that is the `reason`. Both fields change
    /// together.
    pub divergence: Option<Divergence>,
    /// Failures in a row. With `None`, each FAILED adds 1.
    pub retry_attempt: Option<i16>,
    /// The offset and leader epoch at which mirroring of the partition was stopped.
    pub last_mirror: Option<LastMirrorEpochsValue>,
    /// Records below this offset were in the destination before the mirror started, so they do not
    /// have truemirror's producer id.
    pub adopted_end: Option<i64>,
    /// The generation of truemirror's producer id, which changes when an id has no epochs left.
    pub producer_generation: Option<i32>,
    /// All known data loss of the mirrored partition.
    pub data_loss: Option<DataLoss>,
    /// The offsets of the current turn, from which a failback works out which records both logs
    /// share.
    pub history: Option<History>,
    /// The new fill stage.
    pub fill_stage: Option<FillStage>,
    pub control_records: Option<ControlRecords>,
}

impl PartitionWrite {
    /// Merges this write with an earlier one that was not sent. Keeps the data loss, the control
    /// records and the fill stage of the earlier write, because a new state does not cancel them.
    /// If this write has nothing else, keeps all of the earlier write.
    pub fn in_place_of(self, earlier: Self) -> Self {
        let data_loss = self.data_loss.or(earlier.data_loss);
        let control_records = self.control_records.or(earlier.control_records);
        let fill_stage = self.fill_stage.or(earlier.fill_stage);

        // A fill stage is written together with `history`, and with `adopted_end`, the first
        // offset that can hold fillers. So these come from the write that has the stage.
        let (history, adopted_end) = match (self.fill_stage, earlier.fill_stage) {
            (Some(_), _) => (self.history, self.adopted_end),
            (None, Some(_)) => (None, earlier.adopted_end),
            (None, None) => (None, None),
        };

        let only_additions = Self {
            data_loss: self.data_loss,
            control_records: self.control_records,
            fill_stage: self.fill_stage,
            history,
            adopted_end: self.fill_stage.and(self.adopted_end),
            ..Self::default()
        };
        let rest = if self == only_additions {
            earlier
        } else {
            self
        };

        Self {
            data_loss,
            control_records,
            fill_stage,
            history: rest.history.or(history),
            adopted_end: rest.adopted_end.or(adopted_end),
            ..rest
        }
    }
}

impl PartitionValue {
    /// Returns the value after a write, with the same state epoch.
    ///
    /// Without explicit values, the previous state and the number of failures follow KIP-1279:
    /// FAILED adds 1 (a partition that waits for an operator keeps waiting); PAUSED, STOPPED and a
    /// new start reset the number.
    ///
    /// `adopted_end` is cleared when mirroring starts again after STOPPED, because clients could
    /// write to the topic, and after a divergence, because the topic may have been recreated. No
    /// change of state resets the fill stage. While the log cleaner still has fillers to remove,
    /// the partition can be neither MIRRORING nor STOPPED.
    ///
    /// # Errors
    /// [`Refusal::StateEpoch`], [`Refusal::Transition`].
    pub fn after(&self, write: &PartitionWrite) -> Result<Self, Refusal> {
        if let Some(expected) = write.expected_state_epoch
            && expected != self.state_epoch
        {
            return Err(Refusal::StateEpoch {
                expected,
                current: self.state_epoch,
            });
        }

        let state = write.state.unwrap_or(self.state);
        let fill_stage = write.fill_stage.unwrap_or(self.fill_stage);
        let shows_fillers = fill_stage.needs_cleaner()
            && matches!(state, PartitionState::Mirroring | PartitionState::Stopped);
        if shows_fillers || !self.state.may_become(state) {
            return Err(Refusal::Transition {
                from: self.state,
                to: state,
            });
        }

        let (reason, divergence) = match &write.reason {
            _ if state != PartitionState::Failed => (None, None),
            Some(reason) => (Some(Arc::clone(reason)), write.divergence),
            None => (self.reason.clone(), self.divergence),
        };

        let (adopted_end, data_loss) = match (self.state, state) {
            (PartitionState::Stopped, PartitionState::LogTruncation) => (-1, DataLoss::default()),
            (_, PartitionState::LogTruncation) if self.divergence.is_some() => {
                (-1, self.data_loss.of_kept_copy())
            }
            _ => (self.adopted_end, self.data_loss),
        };

        Ok(Self {
            state,
            previous_state: if state == self.state {
                self.previous_state
            } else {
                self.state
            },
            retry_attempt: write
                .retry_attempt
                .unwrap_or_else(|| self.attempts_after(write.state)),
            reason,
            divergence,
            adopted_end: write.adopted_end.unwrap_or(adopted_end),
            producer_generation: write
                .producer_generation
                .unwrap_or(self.producer_generation),
            data_loss: write.data_loss.unwrap_or(data_loss),
            control_records: write.control_records.unwrap_or(self.control_records),
            fill_stage,
            state_epoch: self.state_epoch,
        })
    }

    /// Returns the number of failures in a row after a write of this state. A further failure does
    /// not change a negative number, which means that the partition waits for an operator.
    fn attempts_after(&self, written: Option<PartitionState>) -> i16 {
        let was_idle = matches!(
            self.state,
            PartitionState::Unknown | PartitionState::Stopped
        );
        match written {
            Some(PartitionState::Failed) if self.retry_attempt >= 0 => {
                self.retry_attempt.saturating_add(1)
            }
            Some(PartitionState::Paused | PartitionState::Stopped) => 0,
            Some(PartitionState::LogTruncation) if was_idle => 0,
            _ => self.retry_attempt,
        }
    }
}

impl Draft<'_> {
    /// Writes a partition's state ([`PartitionValue::after`]) and returns its state epoch. Writes
    /// nothing if there is no change.
    ///
    /// # Errors
    /// [`Refusal::StateEpoch`], [`Refusal::Transition`].
    pub fn write_partition(
        &mut self,
        key: &MirrorPartition,
        write: &PartitionWrite,
    ) -> Result<i32, Refusal> {
        let old = self.partition(key).cloned().unwrap_or_default();
        let new = old.after(write)?;

        if let Some(last) = write.last_mirror
            && self.last_mirror(key) != Some(last)
        {
            self.put(
                StateKey::LastMirrorEpochs(key.clone()),
                Some(StateValue::LastMirrorEpochs(last)),
            );
        }

        if let Some(history) = write.history.map(StateValue::History) {
            let key = StateKey::History(key.clone());
            if self.get(&key) != Some(&history) {
                self.put(key, Some(history));
            }
        }

        if new == old {
            return Ok(old.state_epoch);
        }

        let state_epoch = old.state_epoch.saturating_add(1);
        self.put(
            StateKey::Partition(key.clone()),
            Some(StateValue::Partition(PartitionValue { state_epoch, ..new })),
        );
        Ok(state_epoch)
    }
}

/// Builds the position at which mirroring was stopped from the two fields of a message. Returns
/// `None` if both are unset.
pub fn last_mirror(epoch: LeaderEpoch, offset: i64) -> Option<LastMirrorEpochsValue> {
    (epoch != LeaderEpoch::NONE || offset >= 0).then_some(LastMirrorEpochsValue {
        last_mirror_epoch: epoch,
        last_mirror_offset: offset,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::side::BySide;
    use crate::types::TopicId;

    fn write(state: Option<PartitionState>, fill_stage: Option<FillStage>) -> PartitionWrite {
        PartitionWrite {
            state,
            fill_stage,
            ..PartitionWrite::default()
        }
    }

    #[test]
    fn a_partition_waiting_for_the_log_cleaner_cannot_become_mirroring_or_stopped() {
        use FillStage::{Cleaning, Closing, Filling, Gap};
        use PartitionState::{Failed, LogTruncation, Mirroring, Stopped, Stopping};
        let none = FillStage::None;
        // The state and the stage before, those of the write, and the stage after it unless it is
        // rejected.
        for (state, fill_stage, to, written, wanted) in [
            (LogTruncation, Filling, Some(Mirroring), None, None),
            (Stopping, Cleaning, Some(Stopped), None, None),
            (Mirroring, none, None, Some(Filling), None),
            (
                LogTruncation,
                Cleaning,
                Some(Mirroring),
                Some(none),
                Some(none),
            ),
            (LogTruncation, Closing, Some(Failed), None, Some(Closing)),
            (Failed, Closing, Some(LogTruncation), None, Some(Closing)),
            (Mirroring, none, None, Some(Gap), Some(Gap)),
        ] {
            let before = PartitionValue {
                state,
                fill_stage,
                ..PartitionValue::default()
            };
            let after = before.after(&write(to, written));
            let found = after.ok().map(|value| value.fill_stage);
            assert_eq!(found, wanted, "{before:?} {to:?} {written:?}");
        }
    }

    #[test]
    fn merging_two_writes_keeps_both_the_partition_state_and_the_stage_of_filling_holes() {
        let history = |id| {
            Some(History::unknown(BySide {
                source: TopicId([id; 16]),
                destination: TopicId([9; 16]),
            }))
        };
        let stage = PartitionWrite {
            adopted_end: Some(5),
            history: history(1),
            ..write(None, Some(FillStage::Filling))
        };
        let state = PartitionWrite {
            history: history(2),
            ..write(Some(PartitionState::Stopping), None)
        };
        let both = PartitionWrite {
            adopted_end: Some(5),
            fill_stage: Some(FillStage::Filling),
            ..state.clone()
        };
        assert_eq!(stage.clone().in_place_of(state.clone()), both);
        assert_eq!(state.in_place_of(stage.clone()), both);
        assert_eq!(PartitionWrite::default().in_place_of(stage.clone()), stage);
        let later = write(None, Some(FillStage::Closing)).in_place_of(stage);
        assert_eq!(later.fill_stage, Some(FillStage::Closing));
    }
}
