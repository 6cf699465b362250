//! Decides when the KDC is asked for a ticket, and until when an old ticket serves. Must not read a
//! clock or send a message.

use std::time::Duration;

use tokio::time::Instant;

use super::messages::Ticket;

/// What the KDC has answered for one service.
#[derive(Default)]
pub(super) struct KeptTicket {
    issued: Option<Issued>,
    last_failure: Option<Failure>,
    /// The number of failed requests since the last ticket.
    failures: u32,
}

struct Issued {
    ticket: Ticket,
    /// The lifetime counts from the request, so the clock of the KDC does not matter.
    requested_at: Instant,
}

struct Failure {
    reason: String,
    /// A KDC can lock a principal after many refusals, so a pause follows each failure.
    pause_end: Instant,
}

impl KeptTicket {
    pub(super) fn new(ticket: Ticket, requested_at: Instant) -> Self {
        Self {
            issued: Some(Issued {
                ticket,
                requested_at,
            }),
            ..Self::default()
        }
    }

    pub(super) fn ticket(&self) -> Option<&Ticket> {
        self.issued.as_ref().map(|issued| &issued.ticket)
    }

    /// Notes a failed request. `pause` gives the pause for the number of failures in a row.
    pub(super) fn fail(
        &mut self,
        reason: String,
        now: Instant,
        pause: impl FnOnce(u32) -> Duration,
    ) {
        self.failures = self.failures.saturating_add(1);
        let pause_end = now + pause(self.failures);
        self.last_failure = Some(Failure { reason, pause_end });
    }

    /// A ticket is renewed after half of its lifetime, so that a login outlasts a short outage of
    /// the KDC.
    pub(super) fn needs_request(&self, now: Instant) -> bool {
        let is_fresh = self
            .issued
            .as_ref()
            .is_some_and(|issued| issued.age(now) < issued.ticket.lifetime / 2);
        let is_paused = self
            .last_failure
            .as_ref()
            .is_some_and(|failure| now < failure.pause_end);
        !is_fresh && !is_paused
    }

    /// Why no login is possible. A failed renewal is no obstacle while the old ticket is valid.
    pub(super) fn obstacle(&self, now: Instant) -> Option<&str> {
        let is_valid = self
            .issued
            .as_ref()
            .is_some_and(|issued| issued.age(now) < issued.ticket.lifetime);
        if is_valid {
            return None;
        }
        self.last_failure
            .as_ref()
            .map(|failure| failure.reason.as_str())
    }
}

impl Issued {
    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.requested_at)
    }
}
