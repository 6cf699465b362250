//! The cache entry for one Kerberos ticket. It decides when to ask the KDC for a new ticket, how
//! long to back off after a failure, and how long the old ticket can still be used. The caller
//! supplies the time and sends the requests.

use std::time::Duration;

use tokio::time::Instant;

use super::messages::Ticket;
use crate::network::login::refusals::PAUSES;

/// The pause after no KDC has responded. It is short, because such a request cannot lock the
/// principal.
const NO_RESPONSE_PAUSE: Duration = Duration::from_secs(1);

/// The number of renewal attempts per ticket lifetime while no KDC responds.
const TRIES_PER_LIFETIME: u32 = 20;

/// Why there is no ticket.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoTicket {
    /// No KDC has responded. The text names each KDC with its error.
    #[error("no KDC responds over TCP ({0})")]
    KdcsUnresponsive(String),
    /// A file is unusable, or a KDC has rejected the request. The text includes the remedy.
    #[error("{0}")]
    Other(String),
}

/// The last ticket and the last failure for one service.
#[derive(Default)]
pub(super) struct CachedTicket {
    issued: Option<Issued>,
    last_failure: Option<Failure>,
    /// The number of requests since the last ticket that failed for a reason other than a missing
    /// response.
    refusals: u32,
}

struct Issued {
    ticket: Ticket,
    /// The lifetime counts from the request, so the clock of the KDC does not matter.
    requested_at: Instant,
}

struct Failure {
    reason: NoTicket,
    /// A KDC can lock a principal after many rejections, so a pause follows each failure.
    pause_end: Instant,
}

impl CachedTicket {
    /// Records the outcome of a request. `jitter` is a random number from 0 to 1 that spreads the
    /// pauses.
    pub(super) fn take(
        &mut self,
        outcome: Result<Ticket, NoTicket>,
        requested_at: Instant,
        now: Instant,
        jitter: f64,
    ) {
        let reason = match outcome {
            Ok(ticket) => {
                let issued = Issued {
                    ticket,
                    requested_at,
                };
                *self = Self {
                    issued: Some(issued),
                    ..Self::default()
                };
                return;
            }
            Err(reason) => reason,
        };

        let pause = match reason {
            NoTicket::KdcsUnresponsive(_) => NO_RESPONSE_PAUSE,
            NoTicket::Other(_) => {
                self.refusals = self.refusals.saturating_add(1);
                PAUSES.pause(self.refusals, jitter)
            }
        };
        let pause_end = now + pause;
        self.last_failure = Some(Failure { reason, pause_end });
    }

    /// True if the KDC should be asked now: the ticket is missing or due for renewal, and no pause
    /// after a failure is running. A ticket is renewed after half of its lifetime, so that
    /// authentication survives a short outage of the KDC.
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

    /// When to renew in the background. `None` leaves the next request to the next connection that
    /// authenticates. That is the case once the ticket has expired, and after a rejection, because
    /// more rejections can lock the principal.
    pub(super) fn next_renewal(&self, now: Instant) -> Option<Instant> {
        let issued = self.issued.as_ref()?;
        let lifetime = issued.ticket.lifetime;

        let due = match self.last_failure.as_ref().map(|failure| &failure.reason) {
            None => issued.requested_at + lifetime / 2,
            Some(NoTicket::KdcsUnresponsive(_)) => now + lifetime / TRIES_PER_LIFETIME,
            Some(NoTicket::Other(_)) => return None,
        };
        let due = due.max(now + NO_RESPONSE_PAUSE);
        (issued.age(due) < lifetime).then_some(due)
    }

    pub(super) fn is_valid_without_failure(&self, now: Instant) -> bool {
        self.last_failure.is_none() && self.ticket(now).is_ok()
    }

    /// The ticket while it is valid, even after a failed renewal.
    pub(super) fn ticket(&self, now: Instant) -> Result<&Ticket, NoTicket> {
        if let Some(issued) = &self.issued
            && issued.age(now) < issued.ticket.lifetime
        {
            return Ok(&issued.ticket);
        }

        Err(match &self.last_failure {
            Some(failure) => failure.reason.clone(),
            None => NoTicket::Other(
                "the ticket has expired, or the broker rejected it on another connection"
                    .to_owned(),
            ),
        })
    }
}

impl Issued {
    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.requested_at)
    }
}
