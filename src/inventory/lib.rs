//! Reads what a cluster and its state topic have, for the daemon and for every command. Each fact
//! is known, absent, or unknown with its cause. Must not judge a fact, nor change a cluster.
//!
//! An inventory is no permission: code that fences, truncates or deletes reads its facts again
//! right before it acts. Nor is it one moment, so callers choose the order of their reads.

mod access;
mod cluster;
mod endpoint;
mod facts;
mod groups;
mod listed;
pub mod logs;
mod states;

pub use self::access::Access;
pub use self::cluster::{ClusterReader, TopicConfig};
pub use self::endpoint::Endpoint;
pub use self::facts::ClusterFacts;
pub use self::groups::{GroupState, Groups};
pub use self::listed::Listed;
