//! The right to write a state, and to send a write that no broker can refuse as outdated: fillers, or the removal of records. Must not send
//! it.

use std::sync::{Arc, Weak};

use crate::domain::types::TopicPartition;
use crate::kafka::group::{GroupHandle, Membership};

/// The time in the group for which a mirror's knowledge of its partitions holds. It ends when the process may have missed a generation,
/// because another process may have owned the partitions then.
#[derive(Clone, Debug)]
pub(super) struct Ownership {
    group: GroupHandle,
    /// [`Membership::gaps`] during this time.
    gaps: u64,
}

impl Ownership {
    pub(super) fn new(group: GroupHandle) -> Self {
        let gaps = group.membership().borrow().gaps;
        Self { group, gaps }
    }

    /// True while this process has the lease, and has owned the partition without a break.
    pub(super) fn holds(&self, partition: &TopicPartition) -> bool {
        // Keep this order: the membership shows a gap before the lease returns.
        self.group.may_decide(partition) && self.group.membership().borrow().gaps == self.gaps
    }

    /// Takes a new membership. True if it follows a gap: then the caller must forget what it knows of its partitions.
    pub(super) fn renew(&mut self, membership: &Membership) -> bool {
        std::mem::replace(&mut self.gaps, membership.gaps) != membership.gaps
    }
}

/// The source of a partition's permits. Dropping it revokes them.
#[derive(Debug, Default)]
pub(super) struct Permits(Arc<()>);

impl Permits {
    pub(super) fn issue(&self, ownership: &Ownership) -> Permit {
        Permit {
            ownership: ownership.clone(),
            issuer: Arc::downgrade(&self.0),
        }
    }
}

/// A write can wait for its connection for longer than the process owns the partition. So it checks its permit after this wait.
#[derive(Clone, Debug)]
pub(super) struct Permit {
    ownership: Ownership,
    issuer: Weak<()>,
}

impl Permit {
    pub(super) fn holds(&self, partition: &TopicPartition) -> bool {
        self.issuer.strong_count() > 0 && self.ownership.holds(partition)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::domain::partition::State;
    use crate::mirror::partition::PartitionKey;
    use crate::mirror::rig::Rig;

    #[tokio::test(start_paused = true)]
    async fn a_permit_ends_with_the_lease_the_machine_and_the_ownership() {
        let ends: [fn(&mut Rig, PartitionKey); 5] = [
            // The mirror has not seen the new membership yet.
            |rig, _| {
                rig.membership
                    .send_modify(|now| Arc::make_mut(now).gaps += 1)
            },
            |rig, _| rig.membership.send_modify(|now| *now = Arc::default()),
            |rig, _| rig.mirror.parts.group.set_contact(false),
            |rig, key| rig.partition(key).end_work(State::Resting),
            |rig, key| {
                let name = rig.partition(key).name.clone();
                rig.mirror.forget(&name, "released");
            },
        ];
        for end in ends {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            let (ownership, name) = (
                rig.mirror.ownership.clone(),
                rig.partition(key).name.clone(),
            );
            let permit = rig.partition(key).permits.issue(&ownership);
            assert!(permit.holds(&name));
            end(&mut rig, key);
            assert!(!permit.holds(&name));
        }
    }
}
