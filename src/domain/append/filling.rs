//! The part of `AppendMachine` that fills a hole with control batches, so that later records keep
//! their offsets. The machine first waits a quiet period, in which abandoned requests may still
//! arrive. It then writes an epoch barrier as the first filler, and then the remaining fillers.
//!
//! Control batches have no sequence number, so the broker cannot reject a late or duplicate one.
//! That is why only the owner of a partition writes fillers, no other request for the partition is
//! in flight meanwhile, and the result is read back from the log. After any unexpected result the
//! machine resumes.
//!
//! With acks=1 a leader can lose acknowledged records, and fillers would take their offsets. So
//! fillers wait until the log before them is replicated. Either the response to a batch with
//! acks=all or the high watermark proves this.

use std::time::Duration;

use super::{
    AppendFailure, AppendMachine, AppendPhase, Effect, EndRead, FillResponse, ProducerEpoch,
    ResumeCause, Sequence,
};

/// The highest producer epoch that is used. Epochs are int16 and rise by one for each barrier. At
/// this value the partition changes to another producer id, before the epochs run out.
const LAST_PRODUCER_EPOCH: i16 = 32_000;

/// Fillers in one request. A broker needs about 0.2 s for this many.
const FILLERS_PER_REQUEST: i64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FillStep {
    /// Checks that the log ends at the cursor, once before and once after the quiet period. The
    /// second check also waits for the followers.
    Checking { after_quiet_period: bool },
    /// Waits out the quiet period, during which late requests may arrive.
    QuietPeriod,
    /// Fillers are in flight. An epoch barrier is sent alone.
    Sent { is_barrier: bool },
    /// Fillers are in flight that were sent without waiting for replication (see `overlap.rs`). The
    /// driver reads the log end until it shows them.
    Overlapped,
    /// Reads the log end to count the applied fillers.
    Counting { sent: i64, is_barrier: bool },
}

impl AppendMachine {
    /// Fills the hole from the cursor up to `hole_end` with control batches. Only the owner of the
    /// partition may call this. Returns `Effect::None` if a batch is in flight, or the machine is
    /// not ready. Once it has written a barrier, the machine reads the log first only if
    /// `must_check` is set, or if the last batch may not be replicated.
    pub fn fill(&mut self, hole_end: i64, must_check: bool) -> Effect {
        if self.phase != AppendPhase::Ready || !self.in_flight.is_empty() || hole_end <= self.cursor
        {
            return Effect::None;
        }

        if self.has_barrier && !must_check && self.replicated_end >= self.cursor {
            return self.send_fillers(hole_end);
        }

        self.phase = AppendPhase::Filling {
            hole_end,
            step: FillStep::Checking {
                after_quiet_period: self.has_barrier,
            },
            ends_early: false,
        };
        Effect::ReadEnd
    }

    /// Writes an epoch barrier, even if the machine has already written one since it last resumed.
    /// The broker then rejects everything that was sent before. Returns `Effect::None` in the same
    /// cases as [`AppendMachine::fill`].
    pub fn write_barrier(&mut self) -> Effect {
        self.has_barrier = false;
        self.fill(self.cursor.saturating_add(1), true)
    }

    /// Checks that the log ends at the cursor and is replicated, and reports the cursor as
    /// acknowledged. Writes nothing. If the log ends elsewhere, the machine resumes. Returns `None`
    /// if a batch is in flight, or the machine is not ready.
    pub fn check_end(&mut self) -> Effect {
        if self.phase != AppendPhase::Ready || !self.in_flight.is_empty() {
            return Effect::None;
        }

        self.phase = AppendPhase::Filling {
            hole_end: self.cursor,
            step: FillStep::Checking {
                after_quiet_period: true,
            },
            ends_early: false,
        };
        Effect::ReadEnd
    }

    /// Moves the cursor past a control record that the caller has written under another producer
    /// id, while no batch was in flight. If the log ends elsewhere, the response to the next batch
    /// shows it.
    pub fn skip_control_record(&mut self) -> Effect {
        let end_offset = self.cursor.saturating_add(1);
        self.replicated_end = end_offset;
        self.filled_up_to(end_offset, end_offset, false)
    }

    /// Stops filling the current hole before its end. The fillers in flight are still counted. The
    /// machine then reports the offset it has reached as acknowledged, even if it wrote no filler.
    pub fn end_fill(&mut self) {
        if let AppendPhase::Filling { ends_early, .. } = &mut self.phase {
            *ends_early = true;
        }
    }

    /// Handles the response to [`Effect::SendFillers`].
    pub fn filled(&mut self, response: FillResponse) -> Effect {
        let AppendPhase::Filling {
            hole_end,
            step: FillStep::Sent { is_barrier },
            ends_early,
        } = self.phase
        else {
            return Effect::None;
        };

        match response {
            FillResponse::Written => {
                let sent = if is_barrier {
                    1
                } else {
                    self.filler_count(hole_end)
                };
                // The broker returns one result for all fillers of a request, so a success can hide
                // that some were rejected. That cannot happen with a single filler, so the log need
                // not be read, unless that filler was the barrier.
                if sent == 1 && !is_barrier {
                    self.replicated_end = self.cursor.saturating_add(1);
                    return self.filled_up_to(self.replicated_end, hole_end, ends_early);
                }

                self.phase = AppendPhase::Filling {
                    hole_end,
                    step: FillStep::Counting { sent, is_barrier },
                    ends_early,
                };
                Effect::ReadEnd
            }
            FillResponse::Denied(code) => self.fail(AppendFailure::FillDenied {
                offset: self.cursor,
                code,
            }),
            FillResponse::Error(_) | FillResponse::Lost => {
                self.may_have_late_requests = true;
                self.resume_after_fill()
            }
        }
    }

    /// Resumes after fillers had an uncertain outcome. No batches are in flight alongside fillers,
    /// so there are no responses to wait for.
    pub(super) fn resume_after_fill(&mut self) -> Effect {
        self.cause = ResumeCause::UncertainFill;
        self.pause()
    }

    fn filler_count(&self, hole_end: i64) -> i64 {
        hole_end
            .saturating_sub(self.cursor)
            .min(FILLERS_PER_REQUEST)
    }

    fn check_after(&mut self, pause: Duration, hole_end: i64) -> Effect {
        self.phase = AppendPhase::Filling {
            hole_end,
            step: FillStep::QuietPeriod,
            ends_early: false,
        };
        self.wait(pause)
    }

    /// Sends the next fillers. The log must already be replicated up to the cursor, so this also
    /// clears `overlap`, which tracks requests that did not wait for replication.
    fn send_fillers(&mut self, hole_end: i64) -> Effect {
        self.overlap = None;
        self.phase = AppendPhase::Filling {
            hole_end,
            step: FillStep::Sent { is_barrier: false },
            ends_early: false,
        };
        Effect::SendFillers {
            producer_epoch: self.epoch,
            count: self.filler_count(hole_end),
        }
    }

    /// Sends the epoch barrier. The broker then rejects all earlier requests that are still on
    /// their way. That loses nothing: the log was just seen to end at the cursor, and later records
    /// are sent with the new epoch.
    fn send_barrier(&mut self, hole_end: i64, ends_early: bool) -> Effect {
        if self.epoch.0 >= LAST_PRODUCER_EPOCH {
            return self.fail(AppendFailure::EpochsUsedUp(self.epoch.0));
        }

        self.phase = AppendPhase::Filling {
            hole_end,
            step: FillStep::Sent { is_barrier: true },
            ends_early,
        };
        let raised_epoch = ProducerEpoch(self.epoch.0.saturating_add(1));
        Effect::SendFillers {
            producer_epoch: raised_epoch,
            count: 1,
        }
    }

    /// Called when the log has fillers up to `end_offset`. Sends the next ones, or ends the
    /// filling.
    pub(super) fn filled_up_to(
        &mut self,
        end_offset: i64,
        hole_end: i64,
        ends_early: bool,
    ) -> Effect {
        if end_offset > self.cursor {
            self.batches_since_hole = 0;
        }
        self.cursor = end_offset;
        self.acknowledged_end = end_offset;
        self.attempts = 0;

        if end_offset < hole_end && !ends_early {
            return self.send_fillers(hole_end);
        }

        self.phase = AppendPhase::Ready;
        Effect::Acknowledged { end_offset }
    }

    /// Handles a read of the log end, which either checks the log before fillers are sent or counts
    /// them afterwards.
    pub(super) fn end_read_while_filling(
        &mut self,
        hole_end: i64,
        step: FillStep,
        ends_early: bool,
        end: EndRead,
    ) -> Effect {
        let log_end = end.log_end_offset;
        if let (Some(overlap), FillStep::Checking { .. }) = (self.overlap, step) {
            if overlap.leader_epoch != end.leader_epoch {
                return self.resume_after_fill();
            }
            if log_end == self.cursor && end.high_watermark >= log_end {
                self.overlap = None;
                self.replicated_end = log_end;
            }
        }

        match step {
            // Fillers land wherever the log ends, so they are sent only if it ends at the cursor,
            // stays there for the quiet period, and is replicated.
            FillStep::Checking { .. } if log_end != self.cursor => self.resume_after_fill(),
            FillStep::Checking { .. } if ends_early => {
                self.filled_up_to(log_end, hole_end, ends_early)
            }
            FillStep::Checking {
                after_quiet_period: false,
            } => self.check_after(self.config.drain, hole_end),
            FillStep::Checking { .. } if end.high_watermark < log_end => {
                let pause = self.doubled_pause(self.attempts);
                self.attempts = self.attempts.saturating_add(1);
                self.check_after(pause, hole_end)
            }
            FillStep::Checking { .. } if hole_end <= log_end => {
                self.filled_up_to(log_end, hole_end, ends_early)
            }
            FillStep::Checking { .. } if self.has_barrier => self.send_fillers(hole_end),
            FillStep::Checking {
                after_quiet_period: true,
            } => self.send_barrier(hole_end, ends_early),

            // If the log is shorter than expected, the broker rejected some fillers. If it is
            // longer, a late request has arrived. Resuming compares the log with the source, which
            // shows whether they still match.
            FillStep::Counting { sent, .. } if log_end != self.cursor.saturating_add(sent) => {
                self.resume_after_fill()
            }
            // The response can report success although some fillers are not replicated. If an
            // election removed them, the broker would still accept the next batch, because fillers
            // use no sequence numbers.
            FillStep::Counting { .. } if end.high_watermark < log_end => self.resume_after_fill(),
            FillStep::Counting { is_barrier, .. } => {
                self.replicated_end = log_end;
                if is_barrier {
                    self.epoch = ProducerEpoch(self.epoch.0.saturating_add(1));
                    self.next_sequence = Sequence(0);
                    self.broker_knows_producer = true;
                    self.is_sequence_confirmed = true;
                    self.has_barrier = true;
                }
                self.filled_up_to(log_end, hole_end, ends_early)
            }
            FillStep::QuietPeriod | FillStep::Sent { .. } | FillStep::Overlapped => Effect::None,
        }
    }
}
