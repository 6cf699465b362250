//! Decisions about topics on the destination: which to mirror, their configs and replicas, the ACLs
//! that fence them, and what happens when they are deleted. Nothing here changes a cluster.

pub mod applications;
pub mod batch_limit;
pub mod cleaning;
pub mod configs;
pub mod desired;
pub mod drill;
pub mod durability;
pub mod ending;
pub mod fence;
pub mod kept_copy;
pub mod prefix;
pub mod read_fence;
pub mod read_only;
pub mod replication;
pub mod rescue;
pub mod restoration;
pub mod restore_order;
pub mod selection;
pub mod size_limit;
pub mod tiering;
pub mod unmirrored;
pub mod wipe;
pub mod write_fence;
