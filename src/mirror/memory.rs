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
    /// Bytes that belong to no broker's share: those from `reserve`, and those of brokers that no
    /// longer lead a partition. They shrink all shares until they are freed.
    outside_shares: Vec<Arc<AtomicUsize>>,
    serial: u64,
    /// The destination broker and the number of bytes for which a job is waiting before it can
    /// start on a worker thread.
    awaited_by_job: Option<(BrokerId, usize)>,
}

/// Bytes that count against a broker's share until this value is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    pool: Arc<AtomicUsize>,
    bytes: usize,
    /// A sequence number: earlier reservations have a lower one. It decides the send order.
    serial: u64,
    /// The bytes were fetched for a backlog, not by the long poll that serves the caught-up
    /// partitions.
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

    /// Marks this reservation as being for bytes that were derived from those of `origin`, such as
    /// a merged batch. They keep its position in the send order.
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

    /// The part of a share for the responses of all long polls. Even an idle long poll keeps its
    /// memory reserved all the time.
    pub(crate) fn poll_bytes(&self) -> usize {
        self.share_bytes() / 16
    }

    /// The part of a share for the responses of all backlogs.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.poll_bytes().saturating_mul(BACKLOG_SIXTEENTHS)
    }

    /// True if `bytes` for the response of a long poll are free, with room to spare for merging
    /// small batches.
    pub(crate) fn has_room_for_poll(&self, broker: BrokerId, bytes: usize) -> bool {
        self.free_bytes(broker) >= bytes.saturating_add(self.poll_bytes())
    }

    /// True if `bytes` for the response to a backlog fetch are free, with room to spare for long
    /// polls and for a waiting job as well.
    pub(crate) fn has_room_for_backlog(&self, broker: BrokerId, bytes: usize) -> bool {
        let awaited = self.awaited_by_job.filter(|(at, _)| *at == broker);
        let job_bytes = awaited.map_or(0, |(_, bytes)| bytes.min(self.share_bytes() / 2));
        let others_bytes = self.poll_bytes().max(job_bytes);
        self.has_room_for_poll(broker, bytes.saturating_add(others_bytes))
    }

    /// Keeps backlog fetches from taking the memory that the next job on a worker thread needs.
    /// Otherwise they would leave room for only one job at a time.
    pub(crate) fn keep_for_job(&mut self, awaited: Option<(BrokerId, usize)>) {
        self.awaited_by_job = awaited;
    }

    /// Counts `bytes` against `broker`'s share, even beyond its size, because the bytes have
    /// already arrived.
    pub(crate) fn reserve_for(&mut self, broker: BrokerId, bytes: usize) -> Reservation {
        // A response or a job can complete after its broker has stopped leading any partition of
        // the mirror. Its bytes then count outside the shares, so that the broker does not get a
        // share again.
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

    /// Reserves `bytes` outside the brokers' shares, which all shrink. The caller may use them once
    /// the memory [is within its limit](Self::is_within_limit).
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
    fn a_broker_that_exhausts_its_memory_share_does_not_reduce_those_of_others() {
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
    fn a_late_response_does_not_give_a_former_leader_a_memory_share() {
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
