//! The lease limits how long a truemirror process may act as the owner of its partitions after its
//! last successful contact with the group coordinator. It expires before the coordinator can
//! reassign them, even if the process was frozen or its machine was suspended.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The time since the machine was started, with the time that it slept (CLOCK_BOOTTIME). A process
/// that was frozen, or whose machine was suspended, must notice that time has passed.
pub use truemirror_host::boot_time;

/// The value of `Lease::contact` if the member has had no contact yet, or its membership has ended.
const CLOSED: u64 = 0;

/// A member's lease. It lasts for two thirds of the session timeout, counted from the *sending* of
/// the last request that the group coordinator accepted. The coordinator ends a session one whole
/// timeout after it *received* a request. So this member stops deciding before another one gets its
/// partitions, with a third of the timeout to spare.
///
/// Cheap to clone and to check. Clones share the same lease.
#[derive(Clone, Debug)]
pub struct Lease {
    /// When the last successful request was sent, as boot time in nanoseconds.
    contact: Arc<AtomicU64>,
    limit: Duration,
    clock: fn() -> Duration,
}

impl Lease {
    pub(super) fn new(session_timeout: Duration) -> Self {
        Self {
            contact: Arc::new(AtomicU64::new(CLOSED)),
            limit: session_timeout * 2 / 3,
            clock: boot_time,
        }
    }

    /// True while this process may make decisions about its partitions: write placeholders at
    /// offsets that have no source record, delete records from a log, stop mirroring or change a
    /// stored state. Check it right before each such action. Plain appends continue for a while
    /// without the lease, because their sequence numbers make that safe.
    pub fn may_decide(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// How long the lease lasts without another response. Zero if it has expired.
    pub fn remaining(&self) -> Duration {
        let Some(contact) = self.last_contact() else {
            return Duration::ZERO;
        };
        self.limit
            .saturating_sub((self.clock)().saturating_sub(contact))
    }

    /// When ([`boot_time`]) the last successful request was sent. `None` outside the group.
    pub fn last_contact(&self) -> Option<Duration> {
        match self.contact.load(Ordering::Acquire) {
            CLOSED => None,
            nanos => Some(Duration::from_nanos(nanos)),
        }
    }

    /// How long the lease lasts after a contact: two thirds of the session timeout.
    pub fn limit(&self) -> Duration {
        self.limit
    }

    /// Opens the lease after the coordinator has assigned partitions. `sent` is when that request
    /// was sent.
    pub(super) fn open(&self, sent: Duration) {
        self.contact.fetch_max(nanos(sent), Ordering::AcqRel);
    }

    /// Extends the lease after the coordinator has confirmed our membership. Does not open a closed
    /// lease.
    pub(super) fn renew(&self, sent: Duration) {
        // Only the task of the member writes, so the lease cannot close between the check and the
        // update.
        if self.contact.load(Ordering::Acquire) != CLOSED {
            self.open(sent);
        }
    }

    /// Ends the lease, because another member may own our partitions.
    pub(super) fn close(&self) {
        self.contact.store(CLOSED, Ordering::Release);
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_lease_expires_two_thirds_of_the_session_timeout_after_the_last_request() {
        static NOW: AtomicU64 = AtomicU64::new(100);
        let lease = Lease {
            clock: || Duration::from_secs(NOW.load(Ordering::SeqCst)),
            ..Lease::new(9 * SECOND)
        };
        let handle = lease.clone();
        assert!(!handle.may_decide(), "before the first contact");
        lease.renew(100 * SECOND);
        assert!(!handle.may_decide(), "a heartbeat alone opens nothing");
        lease.open(100 * SECOND);
        for (now, remaining) in [(100, 6), (103, 3), (105, 1), (106, 0), (1_000, 0)] {
            NOW.store(now, Ordering::SeqCst);
            assert_eq!(handle.remaining(), remaining * SECOND, "at {now}");
            assert_eq!(handle.may_decide(), remaining > 0);
        }
        NOW.store(105, Ordering::SeqCst);
        lease.renew(104 * SECOND);
        assert_eq!(handle.remaining(), 5 * SECOND);
        // An older request whose response was slow.
        lease.renew(101 * SECOND);
        assert_eq!(handle.last_contact(), Some(104 * SECOND));
        lease.close();
        assert!(!handle.may_decide() && handle.last_contact().is_none());
        lease.renew(105 * SECOND);
        assert!(!handle.may_decide());
    }

    #[test]
    fn boot_time_is_monotonic() {
        let before = boot_time();
        assert!(before > Duration::ZERO);
        assert!(boot_time() >= before);
    }
}
