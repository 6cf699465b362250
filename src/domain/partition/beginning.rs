//! Decides what a partition appends first if the source's log starts above offset 0, and where the
//! destination's log should start. The lead-in is filled with empty records, which a trim then
//! removes.

use super::{Logs, State, TimePoint};
use crate::state_topic::state::PartitionState;

/// While a long lead-in is being filled, its fillers are removed in steps of this many offsets,
/// which take 6 MB. Brokers free only whole segments, so smaller steps would not help.
const TRIM_EVERY: i64 = 10_000_000;

/// The lead-in of a copy. It is filled, and then removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadIn<T> {
    /// The destination offset at which filling began.
    pub first_offset: i64,
    /// When filling began.
    pub begun_at: T,
    /// The first offset of the source's log.
    pub end_offset: i64,
}

/// What a partition appends first, once the source and destination logs have been compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// The next record of the source; nothing has to be filled before it.
    Record,
    /// Fillers for the lead-in.
    LeadIn {
        /// The number of offsets to fill.
        offsets: i64,
        /// The first offset of the source's log.
        end_offset: i64,
    },
    /// Fillers for a gap, which reaches up to `end_offset`, exclusive.
    Gap {
        /// The first offset of the source's log.
        end_offset: i64,
    },
}

impl<T: TimePoint> State<T> {
    /// Decides how a partition continues after a comparison. Both logs agree up to `cursor`, but
    /// the source's log may start above it. A partition that `is_new` was never mirrored into this
    /// topic, so no consumer expects its records there yet.
    pub fn beginning(&self, cursor: i64, logs: &Logs, is_new: bool) -> Beginning {
        if !self.works() {
            return Beginning::Record;
        }
        let Some(end_offset) = logs.source_start else {
            return Beginning::Record;
        };

        // The offsets below the source's log start are a lead-in if the destination already has all
        // of them, or if it has no record that a consumer could have read, so that nobody misses
        // them.
        let is_lead_in = match self {
            Self::Aligning { unread, .. } => is_new && (*unread || cursor >= end_offset),
            _ => false,
        };
        let is_removed = logs.destination_start >= Some(end_offset);

        if is_lead_in && !is_removed {
            Beginning::LeadIn {
                offsets: end_offset.saturating_sub(cursor),
                end_offset,
            }
        } else if !is_lead_in && cursor < end_offset {
            Beginning::Gap { end_offset }
        } else {
            Beginning::Record
        }
    }

    /// Like [`State::beginning`], for a gap that is handled the same way as a lead-in: it is filled
    /// with empty records, and then everything up to its end is deleted. The state topic says when
    /// this was chosen, which happens only if no group reads the records before the gap.
    pub fn beginning_in_gap(&self, cursor: i64, logs: &Logs) -> Beginning {
        let mut state = self.clone();
        if let Self::Aligning { unread, .. } = &mut state {
            *unread = true;
        }
        state.beginning(cursor, logs, true)
    }

    /// Returns the offset to which the destination's log start should be advanced now, if any.
    /// `recorded` is the partition's state in the state topic.
    pub fn wanted_start(&self, logs: &Logs, recorded: PartitionState) -> Option<i64> {
        let start = logs.destination_start?;
        let replicated = logs.destination_high_watermark?;

        let new_start = match self {
            // The source's log begins at the end of the lead-in, so the source has none of the
            // offsets that are deleted here.
            Self::Aligning {
                lead_in: Some(lead_in),
                ..
            } => match lead_in.end_offset {
                end_offset if replicated >= end_offset => end_offset,
                _ if replicated.saturating_sub(start) >= TRIM_EVERY => replicated,
                _ => return None,
            },
            // The source has removed the records below its log start offset, so the destination
            // does the same. It never goes above its own high watermark, because offsets that are
            // not copied yet would then count as removed.
            Self::Copying { .. } if recorded == PartitionState::Mirroring => {
                logs.source_start?.min(replicated)
            }
            // Mirroring is stopping, and the log has nothing but the fillers of a lead-in, which
            // consumers should not see.
            Self::Stopping {
                only_lead_in: true, ..
            } => replicated,
            _ => return None,
        };

        (new_start > start).then_some(new_start)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::partition::{Stop, Trim};

    fn aligning(unread: bool, end_offset: Option<i64>) -> State<Duration> {
        let lead_in = end_offset.map(|end_offset| LeadIn {
            first_offset: 0,
            begun_at: Duration::ZERO,
            end_offset,
        });
        State::Aligning {
            unread,
            lead_in,
            incomparable: None,
            trim: Trim::Idle,
        }
    }

    #[test]
    fn only_a_new_partition_without_consumers_fills_the_offsets_below_the_log_start() {
        let lead_in = |offsets, end_offset| Beginning::LeadIn {
            offsets,
            end_offset,
        };
        let gap = |end_offset| Beginning::Gap { end_offset };
        // The state, whether the partition is new, the offset up to which the logs agree, the
        // starts of both logs, and what comes next.
        for (current, is_new, cursor, source, destination, next) in [
            (aligning(true, None), true, 0, 0, 0, Beginning::Record),
            (aligning(true, None), true, 0, 50, 0, lead_in(50, 50)),
            // The lead-in is partly or completely filled.
            (aligning(true, None), true, 20, 50, 0, lead_in(30, 50)),
            (aligning(true, None), true, 50, 50, 0, lead_in(0, 50)),
            (aligning(true, None), true, 50, 50, 50, Beginning::Record),
            // Another tool copied the records, and the source has since removed some.
            (aligning(false, None), true, 70, 50, 0, lead_in(-20, 50)),
            (aligning(false, None), true, 20, 50, 0, gap(50)),
            // Consumers are already reading the copy.
            (aligning(true, None), false, 20, 50, 0, gap(50)),
            (State::aligning().copying(), true, 20, 50, 0, gap(50)),
            (
                State::aligning().copying(),
                false,
                70,
                50,
                0,
                Beginning::Record,
            ),
            (State::Resting, true, 20, 50, 0, Beginning::Record),
        ] {
            let mut logs = Logs::default();
            logs.compared(source, destination);
            let found = current.beginning(cursor, &logs, is_new);
            assert_eq!(found, next, "{current:?} {is_new} {cursor} {logs:?}");
        }
    }

    #[test]
    fn expired_offsets_filled_with_empty_records_are_deleted_before_mirroring_resumes() {
        let lead_in = |offsets| Beginning::LeadIn {
            offsets,
            end_offset: 50,
        };
        // The offset up to which the logs agree, the start of the destination's log, and what comes
        // next.
        for (cursor, start, next) in [
            (20, 0, lead_in(30)),
            (20, 20, lead_in(30)),
            (50, 20, lead_in(0)),
            (50, 50, Beginning::Record),
        ] {
            let mut logs = Logs::default();
            logs.compared(50, start);
            let found = aligning(false, None).beginning_in_gap(cursor, &logs);
            assert_eq!(found, next, "{cursor} {start}");
        }
    }

    #[test]
    fn the_log_start_offset_follows_the_source_but_never_passes_the_high_watermark() {
        use PartitionState::{EpochFencing, Mirroring};
        let stopping = |only_lead_in| State::Stopping {
            stop: Stop::Drain,
            only_lead_in,
            incomparable: None,
            trim: Trim::Idle,
        };
        let far = TRIM_EVERY * 3;
        // The state, the recorded state, the source's start, the destination's high watermark, and
        // the expected start.
        for (current, recorded, source, replicated, wanted) in [
            (State::aligning().copying(), Mirroring, 0, 40, None),
            (State::aligning().copying(), Mirroring, 30, 40, Some(30)),
            (State::aligning().copying(), Mirroring, 50, 40, Some(40)),
            (State::aligning().copying(), EpochFencing, 30, 40, None),
            (aligning(true, None), Mirroring, 30, 40, None),
            (aligning(true, Some(50)), Mirroring, 50, 40, None),
            (aligning(true, Some(50)), Mirroring, 50, 50, Some(50)),
            (
                aligning(true, Some(far)),
                Mirroring,
                far,
                TRIM_EVERY,
                Some(TRIM_EVERY),
            ),
            (stopping(true), Mirroring, 50, 40, Some(40)),
            (stopping(false), Mirroring, 30, 40, None),
        ] {
            let mut logs = Logs::default();
            logs.compared(source, 0);
            logs.destination_high_watermark = Some(replicated);
            let found = current.wanted_start(&logs, recorded);
            assert_eq!(found, wanted, "{current:?} {recorded} {logs:?}");
        }
    }
}
