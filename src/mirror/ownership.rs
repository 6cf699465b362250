//! The right to write a state, and to send a write that no broker can refuse as outdated: fillers, or the removal of records. Must not send
//! it.

use std::sync::{Arc, Weak};

use crate::domain::types::TopicPartition;
use crate::kafka::group::{GroupHandle, Membership};

/// The time in the group for which a mirror's knowledge of its partitions holds. It ends when the process may have missed a generation,
/// because another process may have owned the partitions then.
#[derive(Clone, Debug)]
pub(crate) struct Ownership {
    group: GroupHandle,
    /// [`Membership::gaps`] during this time.
    gaps: u64,
}

impl Ownership {
    pub(crate) fn new(group: GroupHandle) -> Self {
        let gaps = group.membership().borrow().gaps;
        Self { group, gaps }
    }

    /// True while this process has the lease, and has owned the partition without a break.
    pub(crate) fn holds(&self, partition: &TopicPartition) -> bool {
        // Keep this order: the membership shows a gap before the lease returns.
        self.group.may_decide(partition) && self.group.membership().borrow().gaps == self.gaps
    }

    /// Takes a new membership. True if it follows a gap: then the caller must forget what it knows of its partitions.
    pub(crate) fn renew(&mut self, membership: &Membership) -> bool {
        std::mem::replace(&mut self.gaps, membership.gaps) != membership.gaps
    }
}

/// The source of a partition's permits. Dropping it revokes them.
#[derive(Debug, Default)]
pub(crate) struct Permits(Arc<()>);

impl Permits {
    pub(crate) fn issue(&self, ownership: &Ownership) -> Permit {
        Permit {
            ownership: ownership.clone(),
            issuer: Arc::downgrade(&self.0),
        }
    }
}

/// A write can wait for its connection for longer than the process owns the partition. So it checks its permit after this wait.
#[derive(Clone, Debug)]
pub(crate) struct Permit {
    ownership: Ownership,
    issuer: Weak<()>,
}

impl Permit {
    pub(crate) fn holds(&self, partition: &TopicPartition) -> bool {
        self.issuer.strong_count() > 0 && self.ownership.holds(partition)
    }
}
