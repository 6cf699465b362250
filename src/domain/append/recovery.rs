//! Error handling for `AppendMachine`. After an error it either backs off and resumes, or fails the
//! partition.

use std::time::Duration;

use super::{AppendFailure, AppendMachine, AppendPhase, Effect, EndRead};
use crate::backoff::doubled;

impl AppendMachine {
    /// Backs off exponentially before the next attempt. The first attempt is immediate.
    pub(super) fn pause(&mut self) -> Effect {
        self.overlap = None;
        let attempt = self.attempts;
        self.attempts = self.attempts.saturating_add(1);
        if attempt == 0 {
            return self.resume();
        }

        self.phase = AppendPhase::Pausing;
        self.wait(self.doubled_pause(attempt - 1))
    }

    pub(super) fn doubled_pause(&self, times: u32) -> Duration {
        doubled(self.config.first_pause, times, self.config.max_pause)
    }

    pub(super) fn wait(&mut self, pause: Duration) -> Effect {
        self.waits = self.waits.saturating_add(1);
        Effect::Wait {
            pause,
            id: self.waits,
        }
    }

    pub(super) fn resume(&mut self) -> Effect {
        self.phase = AppendPhase::Settling {
            last_end: None,
            waiting: false,
        };
        Effect::ReadEnd
    }

    /// If the machine waits for the log end to stop moving, and `end` shows that it has moved
    /// again, returns the first new offset. Must be called before [`Self::end_read`].
    pub fn grown_from(&self, end: &EndRead) -> Option<i64> {
        match self.phase {
            AppendPhase::Settling { last_end, .. } => {
                last_end.filter(|last_end| *last_end < end.high_watermark)
            }
            _ => None,
        }
    }

    /// Called if a client has written the record at [`Self::grown_from`]. The log end may then
    /// never stop moving, so the machine goes on to the comparison. Late requests no longer matter,
    /// because the comparison includes that record, and so fails the partition.
    pub fn client_wrote(&mut self) -> Effect {
        if matches!(self.phase, AppendPhase::Settling { .. }) {
            self.may_have_late_requests = false;
        }
        Effect::None
    }

    /// Stops the machine. The batches in flight can be forgotten, because the next start waits
    /// until the log end stops moving, and continues from there.
    pub(super) fn fail(&mut self, failure: AppendFailure) -> Effect {
        self.phase = AppendPhase::Idle;
        self.in_flight.clear();
        self.rejection = None;
        self.overlap = None;
        Effect::Fail(failure)
    }
}
