//! The part of `AppendMachine` that speeds up partitions with many small holes, such as those of
//! transaction markers. Normally fillers wait for replication. In an overlap, the next request is
//! sent as soon as the previous one is in the leader's log. The driver decides whether a partition
//! needs this.
//!
//! A request that does not wait for the followers lands at the wrong offset in exactly one case:
//! while it is in flight, its leader is deposed, truncates its log, and is re-elected
//! (`model/overlap.rs`). The broker cannot reject it. These limits confine the damage to the last
//! request in the log, where `unconfirmed.rs` finds it:
//! - An overlap starts at the end of a fully replicated log, and belongs to one leader epoch.
//! - Only one request at a time has an unknown outcome. A batch is confirmed by the offset in its
//!   response, and fillers by the log end under that epoch.
//! - Holes are narrow and close together, and few offsets are unreplicated.
//!
//! The overlap ends with a check that the log is replicated and ends at the cursor.

use std::ops::Range;

use super::filling::FillStep;
use super::unconfirmed::{MAX_FILLERS, UnconfirmedOffsets};
use super::{AppendMachine, AppendPhase, Effect, FillResponse, Overlap};
use crate::types::LeaderEpoch;

/// What the caller has learned about overlapped fillers before their response arrives. The response
/// takes longer, because it waits for replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverlappedFill {
    /// The leader's log end, under the leader epoch of the overlap.
    LogEndsAt(i64),
    /// The request has definitely not left this process.
    NotSent,
    Unknown,
}

impl AppendMachine {
    /// Like [`AppendMachine::fill`], but does not wait for the followers if the limits allow it.
    /// `leader_epoch` is the epoch of the broker that receives the request.
    pub fn fill_overlapped(&mut self, hole_end: i64, leader_epoch: LeaderEpoch) -> Effect {
        let count = hole_end.saturating_sub(self.cursor);
        let is_ready =
            self.phase == AppendPhase::Ready && self.in_flight.is_empty() && self.has_barrier;
        let may_follow = match self.overlap {
            Some(_) => self.overlap_epoch() == Some(leader_epoch),
            None => self.replicated_end >= self.cursor,
        };
        let is_small = (1..=MAX_FILLERS).contains(&count) && self.fits_overlap(hole_end);
        if !(is_ready && may_follow && is_small) {
            return self.fill(hole_end, false);
        }

        self.overlap = Some(Overlap {
            leader_epoch,
            is_closed: false,
        });
        self.unconfirmed_end = Some(hole_end);
        self.phase = AppendPhase::Filling {
            hole_end,
            step: FillStep::Overlapped,
            ends_early: false,
        };
        Effect::SendFillers {
            producer_epoch: self.epoch,
            count,
        }
    }

    /// True from the first overlapped request until the log is replicated, or until an error makes
    /// the machine reread the log. Meanwhile the caller answers [`Effect::SendFillers`] with
    /// [`Self::fillers_decided`].
    pub fn is_overlapping(&self) -> bool {
        self.overlap.is_some()
    }

    /// The only leader epoch to which an overlapped request may be sent; `None` if there is none.
    pub fn overlap_epoch(&self) -> Option<LeaderEpoch> {
        let overlap = self.overlap.filter(|overlap| !overlap.is_closed)?;
        Some(overlap.leader_epoch)
    }

    /// The offsets at which a pending overlapped request may be misplaced. After an error, only a
    /// comparison with the source can confirm them.
    pub fn unconfirmed(&self) -> Option<UnconfirmedOffsets> {
        Some(UnconfirmedOffsets {
            first_offset: self.replicated_end,
            end_offset: self.unconfirmed_end?,
        })
    }

    /// Handles the outcome of overlapped fillers: continues if the log ends where the hole does.
    pub fn fillers_decided(&mut self, outcome: OverlappedFill) -> Effect {
        let AppendPhase::Filling {
            hole_end,
            step: FillStep::Overlapped,
            ends_early,
        } = self.phase
        else {
            return Effect::None;
        };

        match outcome {
            OverlappedFill::LogEndsAt(log_end) if log_end == hole_end => {
                self.unconfirmed_end = None;
                self.filled_up_to(hole_end, hole_end, ends_early)
            }
            OverlappedFill::NotSent => {
                self.unconfirmed_end = None;
                self.close_overlap();
                self.phase = AppendPhase::Filling {
                    hole_end,
                    step: FillStep::Checking {
                        after_quiet_period: true,
                    },
                    ends_early,
                };
                Effect::ReadEnd
            }
            OverlappedFill::LogEndsAt(_) | OverlappedFill::Unknown => {
                self.may_have_late_requests = true;
                self.resume_after_fill()
            }
        }
    }

    /// Handles the response to overlapped fillers, which the log end has already confirmed at these
    /// `offsets`.
    pub fn fillers_answered(&mut self, offsets: Range<i64>, response: FillResponse) {
        // A request with several fillers can report success although some are not replicated. So
        // only the success of a single filler proves replication.
        let is_single = offsets.start.saturating_add(1) == offsets.end;
        if response != FillResponse::Written {
            self.close_overlap();
        } else if is_single && self.is_overlapping() {
            self.replicated_end = self.replicated_end.max(offsets.end);
        }
    }

    /// False if the log that is being compared with the source cannot contain overlapped requests.
    /// They are only sent after a filler has raised the producer epoch, so a producer at epoch 0
    /// has sent none.
    pub fn may_have_overlapped(&self) -> bool {
        matches!(
            self.phase,
            AppendPhase::Comparing { entry, .. } if entry.is_none_or(|entry| entry.epoch.0 > 0)
        )
    }
}
