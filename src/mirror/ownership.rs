//! Prevents a process from writing to partitions that it may no longer own.
//!
//! A process relies on its assignment only while it has its lease, and has not missed a generation
//! of the group. Both are checked before a write to the state topic, an append, or a request that
//! no epoch barrier stops, such as WriteTxnMarkers or DeleteRecords.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::partition::LEASE_GRACE;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::membership::{GroupHandle, Membership, boot_time};

/// One uninterrupted period of group membership, during which a mirror's knowledge of its
/// partitions is valid. It ends when the process may have missed a generation, because another
/// process may have owned the partitions then.
#[derive(Clone, Debug)]
pub(crate) struct Ownership {
    group: GroupHandle,
    /// The value of [`Membership::missed_generations`] during this period. Any other value means
    /// that it has ended.
    missed_generations: u64,
    /// The time of the last contact with the group before the process was last suspended.
    frozen_after: Option<Duration>,
}

/// Which batches a process may send. The process must restrict itself: when another process stops
/// mirroring a partition, it leaves no control record that would make brokers reject this process's
/// batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AppendPermission {
    /// The process has the lease, and may send any batch.
    All,
    /// The lease has run out recently, because the group coordinator is unreachable. A partition
    /// may send only a batch that directly continues this process's own appends.
    Continue,
    /// The partitions may belong to another process, so no batch may be sent.
    Nothing,
}

/// Notices when a process vanishes from the group.
#[derive(Debug, Default)]
pub(crate) struct Members {
    last: Arc<Membership>,
    lost_at: Option<Instant>,
}

impl Members {
    pub(crate) fn update(&mut self, membership: &Arc<Membership>) {
        let stays = |id: &Arc<str>| {
            membership
                .members
                .iter()
                .any(|member| member.sidecar_id == *id)
        };
        if !self
            .last
            .members
            .iter()
            .all(|member| stays(&member.sidecar_id))
        {
            self.lost_at = Some(Instant::now());
        }
        self.last = Arc::clone(membership);
    }

    pub(crate) fn lost_at(&self) -> Option<Instant> {
        self.lost_at
    }
}

impl Ownership {
    pub(crate) fn new(group: GroupHandle) -> Self {
        let missed_generations = group.membership().borrow().missed_generations;
        Self {
            group,
            missed_generations,
            frozen_after: None,
        }
    }

    /// Called after the process was suspended. Another process may have stopped mirroring in the
    /// meantime, so `Continue` is not granted until the next contact with the group.
    pub(crate) fn note_freeze(&mut self) {
        self.frozen_after = self.group.lease().last_contact();
    }

    pub(crate) fn append_permission(&self) -> AppendPermission {
        let lease = self.group.lease();
        // Read the lease before the membership. A missed generation is published before the lease
        // becomes valid again, so this order cannot see a renewed lease and overlook it.
        let has_lease = lease.may_decide();
        let contact = lease.last_contact();
        let is_in_grace = contact != self.frozen_after
            && contact
                .is_some_and(|at| boot_time().saturating_sub(at) < lease.limit() + LEASE_GRACE);

        let is_unbroken =
            self.group.membership().borrow().missed_generations == self.missed_generations;
        if is_unbroken && has_lease {
            AppendPermission::All
        } else if is_unbroken && is_in_grace {
            AppendPermission::Continue
        } else {
            AppendPermission::Nothing
        }
    }

    /// True while this process has the lease, and has owned the partition without a break.
    pub(crate) fn owns(&self, partition: &TopicPartition) -> bool {
        // Read the lease before the membership, for the same reason as in `append_permission`.
        self.group.may_decide(partition)
            && self.group.membership().borrow().missed_generations == self.missed_generations
    }

    /// Takes a new membership. True if a generation may have been missed: then the caller must
    /// forget what it knows of its partitions.
    pub(crate) fn renew(&mut self, membership: &Membership) -> bool {
        std::mem::replace(&mut self.missed_generations, membership.missed_generations)
            != membership.missed_generations
    }
}

/// Issues the `WritePermit`s of a partition. Dropping it revokes them.
#[derive(Debug, Default)]
pub(crate) struct WritePermits(Arc<()>);

impl WritePermits {
    pub(crate) fn issue(&self, ownership: &Ownership) -> WritePermit {
        WritePermit {
            ownership: ownership.clone(),
            issuer: Arc::downgrade(&self.0),
        }
    }
}

/// Shows whether a pending write to a partition is still allowed. A write can wait for its
/// connection for longer than the process owns the partition, so it checks its permit once it has
/// the connection.
#[derive(Clone, Debug)]
pub(crate) struct WritePermit {
    ownership: Ownership,
    issuer: Weak<()>,
}

impl WritePermit {
    pub(crate) fn covers(&self, partition: &TopicPartition) -> bool {
        self.issuer.strong_count() > 0 && self.ownership.owns(partition)
    }
}
