//! The commands that generate configuration: `init`, with its importers for MirrorMaker 2,
//! `reverse` for the failback direction, and `strimzi` for `KafkaTopic` resources. None of them
//! changes a cluster.

pub mod init;
pub mod quoting;
pub mod reverse;
pub mod strimzi;
pub mod tables;
