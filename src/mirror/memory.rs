//! Accounts for the memory that a mirror's records occupy between the fetch and the acknowledged
//! append (`limits.memory`). The budget is divided equally among the destination brokers, so that a
//! slow broker cannot use up the memory of the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustc_hash::FxHashMap;
use truemirror_domain::memory::BACKLOG_SIXTEENTHS;
use truemirror_domain::types::BrokerId;

/// The memory of a mirror, in shares for each destination broker.
#[derive(Debug)]
pub(crate) struct Memory {
    total_bytes: Arc<AtomicUsize>,
    pools: FxHashMap<BrokerId, Arc<AtomicUsize>>,
    /// Reserved bytes, and bytes for brokers that lead no partition any more. They take up memory
    /// until the last of them is freed.
    outside_shares: Vec<Arc<AtomicUsize>>,
    serial: u64,
    /// The memory for which the job of a worker waits.
    awaited_by_job: Option<(BrokerId, usize)>,
}

/// Bytes that count against a broker's share until this value is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    pool: Arc<AtomicUsize>,
    bytes: usize,
    /// Bytes that were held earlier have a lower number.
    serial: u64,
    /// The bytes were fetched for a backlog, not by a long poll.
    is_backlog: bool,
}

impl Reservation {
    pub(crate) fn serial(&self) -> u64 {
        self.serial
    }

    pub(crate) fn is_backlog(&self) -> bool {
        self.is_backlog
    }

    pub(crate) fn for_backlog(mut self, is_backlog: bool) -> Self {
        self.is_backlog = is_backlog;
        self
    }

    /// For bytes that were derived from those of `origin`. They keep its position in the send
    /// order.
    pub(crate) fn in_place_of(mut self, origin: &Self) -> Self {
        self.serial = origin.serial;
        self.is_backlog = origin.is_backlog;
        self
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.pool.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Memory {
    pub(crate) fn new(total_bytes: Arc<AtomicUsize>) -> Self {
        Self {
            total_bytes,
            pools: FxHashMap::default(),
            outside_shares: Vec::new(),
            serial: 0,
            awaited_by_job: None,
        }
    }

    /// Sets the destination brokers that lead partitions of this mirror now.
    pub(crate) fn set_brokers(&mut self, brokers: impl IntoIterator<Item = BrokerId>) {
        let mut pools: FxHashMap<BrokerId, Arc<AtomicUsize>> = FxHashMap::default();
        for broker in brokers {
            let pool = self.pools.remove(&broker).unwrap_or_default();
            pools.insert(broker, pool);
        }

        let former = std::mem::replace(&mut self.pools, pools);
        self.outside_shares.extend(former.into_values());
        self.outside_shares
            .retain(|pool| pool.load(Ordering::Relaxed) > 0);
    }

    /// The size of each broker's share.
    pub(crate) fn share_bytes(&self) -> usize {
        let outside = self
            .outside_shares
            .iter()
            .map(|pool| pool.load(Ordering::Relaxed));
        let total = self.total_bytes.load(Ordering::Relaxed);
        total.saturating_sub(outside.sum()) / self.pools.len().max(1)
    }

    /// The free part of `broker`'s share.
    pub(crate) fn free_bytes(&self, broker: BrokerId) -> usize {
        let reservation = self
            .pools
            .get(&broker)
            .map_or(0, |pool| pool.load(Ordering::Relaxed));
        self.share_bytes().saturating_sub(reservation)
    }

    /// The part of a share for the responses of all long polls. An idle long poll holds its memory
    /// all the time.
    pub(crate) fn poll_bytes(&self) -> usize {
        self.share_bytes() / 16
    }

    /// The part of a share for the responses of all backlogs.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.poll_bytes().saturating_mul(BACKLOG_SIXTEENTHS)
    }

    /// True if the response of a long poll leaves room for joined batches.
    pub(crate) fn has_room_for_poll(&self, broker: BrokerId, bytes: usize) -> bool {
        self.free_bytes(broker) >= bytes.saturating_add(self.poll_bytes())
    }

    /// True if the response for a backlog also leaves room for long polls, and for a job that
    /// waits.
    pub(crate) fn has_room_for_backlog(&self, broker: BrokerId, bytes: usize) -> bool {
        let awaited = self.awaited_by_job.filter(|(at, _)| *at == broker);
        let job_bytes = awaited.map_or(0, |(_, bytes)| bytes.min(self.share_bytes() / 2));
        let others_bytes = self.poll_bytes().max(job_bytes);
        self.has_room_for_poll(broker, bytes.saturating_add(others_bytes))
    }

    /// Keeps backlogs from taking the memory that the next job of a worker needs. They would leave
    /// room for a single job only.
    pub(crate) fn keep_for_job(&mut self, awaited: Option<(BrokerId, usize)>) {
        self.awaited_by_job = awaited;
    }

    /// Counts `bytes` against `broker`'s share, even beyond its size, because the bytes have
    /// already arrived.
    pub(crate) fn reserve_for(&mut self, broker: BrokerId, bytes: usize) -> Reservation {
        // A response or a job can end after its broker has lost its last partition. The broker gets
        // no share again.
        let Some(pool) = self.pools.get(&broker).map(Arc::clone) else {
            return self.reserve(bytes);
        };

        pool.fetch_add(bytes, Ordering::Relaxed);
        self.serial = self.serial.saturating_add(1);
        Reservation {
            pool,
            bytes,
            serial: self.serial,
            is_backlog: false,
        }
    }

    /// Takes `bytes` out of all shares. They are free to use once the memory [is within its
    /// limit](Self::is_within_limit).
    pub(crate) fn reserve(&mut self, bytes: usize) -> Reservation {
        let pool = Arc::new(AtomicUsize::new(bytes));
        self.outside_shares
            .retain(|pool| pool.load(Ordering::Relaxed) > 0);
        self.outside_shares.push(Arc::clone(&pool));
        Reservation {
            pool,
            bytes,
            serial: self.serial,
            is_backlog: false,
        }
    }

    pub(crate) fn is_within_limit(&self) -> bool {
        self.held_bytes() <= self.total_bytes.load(Ordering::Relaxed)
    }

    /// The held bytes of all brokers.
    pub(crate) fn held_bytes(&self) -> usize {
        self.pools
            .values()
            .chain(&self.outside_shares)
            .map(|pool| pool.load(Ordering::Relaxed))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exhausted_share_does_not_reduce_the_shares_of_other_brokers() {
        let mut memory = Memory::new(Arc::new(90.into()));
        memory.set_brokers([BrokerId(1), BrokerId(2), BrokerId(3)]);
        let reservation = memory.reserve_for(BrokerId(1), 40);
        assert_eq!(
            (
                memory.free_bytes(BrokerId(1)),
                memory.free_bytes(BrokerId(2))
            ),
            (0, 30)
        );
        assert_eq!(memory.held_bytes(), 40);
        drop(reservation);
        assert_eq!(memory.free_bytes(BrokerId(1)), 30);
    }

    #[test]
    fn a_global_reservation_shrinks_the_shares_and_waits_for_memory_to_be_freed() {
        let mut memory = Memory::new(Arc::new(100.into()));
        memory.set_brokers([BrokerId(1)]);
        let reservation = memory.reserve_for(BrokerId(1), 90);
        let reserved = memory.reserve(25);
        assert!(!memory.is_within_limit());
        drop(reservation);
        assert!(memory.is_within_limit());
        assert_eq!(memory.free_bytes(BrokerId(1)), 75);
        drop(reserved);
        assert_eq!(memory.free_bytes(BrokerId(1)), 100);
    }

    #[test]
    fn a_late_response_does_not_give_a_former_leader_a_share() {
        let mut memory = Memory::new(Arc::new(90.into()));
        memory.set_brokers([BrokerId(2)]);
        let late = memory.reserve_for(BrokerId(1), 10);
        assert_eq!(memory.free_bytes(BrokerId(2)), 80);
        drop(late);
        assert_eq!(memory.free_bytes(BrokerId(2)), 90);
    }

    #[test]
    fn shares_are_recomputed_when_the_set_of_brokers_changes() {
        let mut memory = Memory::new(Arc::new(90.into()));
        memory.set_brokers([BrokerId(1)]);
        let reservation = memory.reserve_for(BrokerId(1), 10);
        memory.set_brokers([BrokerId(1), BrokerId(2)]);
        assert_eq!(
            (
                memory.free_bytes(BrokerId(1)),
                memory.free_bytes(BrokerId(2))
            ),
            (35, 45)
        );
        memory.set_brokers([BrokerId(2)]);
        assert_eq!(
            (memory.free_bytes(BrokerId(2)), memory.held_bytes()),
            (80, 10),
            "what was for the lost broker is still there"
        );
        drop(reservation);
        assert_eq!(memory.free_bytes(BrokerId(2)), 90);
    }
}
