//! The right to send a write that no broker can refuse as outdated: fillers, or the removal of records. Must not send it.

use std::sync::{Arc, Weak};

use crate::kafka::group::Lease;

/// The source of a partition's permits. Dropping it revokes them.
#[derive(Debug, Default)]
pub(super) struct Permits(Arc<()>);

impl Permits {
    pub(super) fn issue(&self, lease: &Lease) -> Permit {
        Permit {
            lease: lease.clone(),
            issuer: Arc::downgrade(&self.0),
        }
    }
}

/// A write can wait for its connection for longer than the process owns the partition. So it checks its permit after this wait.
#[derive(Clone, Debug)]
pub(super) struct Permit {
    lease: Lease,
    issuer: Weak<()>,
}

impl Permit {
    pub(super) fn holds(&self) -> bool {
        self.issuer.strong_count() > 0 && self.lease.may_decide()
    }
}

#[cfg(test)]
mod tests {
    use crate::domain::partition::Life;
    use crate::mirror::partition::PartitionKey;
    use crate::mirror::rig::Rig;

    #[tokio::test(start_paused = true)]
    async fn a_permit_ends_with_the_lease_the_machine_and_the_ownership() {
        let ends: [fn(&mut Rig, PartitionKey); 3] = [
            |rig, _| rig.mirror.parts.group.set_contact(false),
            |rig, key| rig.partition(key).end_work(Life::Resting),
            |rig, key| {
                let name = rig.partition(key).name.clone();
                rig.mirror.forget(&name, "released");
            },
        ];
        for end in ends {
            let mut rig = Rig::new();
            let key = rig.mirroring(10);
            let lease = rig.mirror.parts.group.lease().clone();
            let permit = rig.partition(key).permits.issue(&lease);
            assert!(permit.holds());
            end(&mut rig, key);
            assert!(!permit.holds());
        }
    }
}
