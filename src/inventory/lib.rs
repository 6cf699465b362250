//! Reads facts about a cluster and about the topic in which truemirror stores its state there, for
//! the daemon and for every command. Each fact is known, absent, or unknown with a cause. This
//! crate neither evaluates the facts nor changes a cluster.
//!
//! These facts can be stale, so code that fences, truncates or deletes rereads them right before it
//! acts. They are not an atomic snapshot either, so callers choose the order of their reads.

mod access;
mod cluster;
mod endpoint;
mod facts;
pub mod group_configs;
mod groups;
mod listed;
pub mod logs;
mod missing_permissions;
mod permissions;
pub mod recreation;
mod states;

pub use self::access::Access;
pub use self::cluster::{ClusterReader, TopicConfig};
pub use self::endpoint::Endpoint;
pub use self::facts::ClusterFacts;
pub use self::groups::{GroupState, Groups};
pub use self::listed::Listed;
pub use self::missing_permissions::{PermissionSurvey, survey_permissions};
pub use self::permissions::{Authorized, OwnPermissions};
