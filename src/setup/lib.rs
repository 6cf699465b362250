//! The commands that write configurations: `init` with its importers for MirrorMaker 2, `reverse`
//! and `strimzi`. Must not change a cluster.

pub mod init;
pub mod quoting;
pub mod reverse;
pub mod strimzi;
pub mod tables;
