//! Prepares a destination topic for mirroring: creates it, takes over its write fence, and holds
//! it.

pub(super) mod compaction;
pub(super) mod create;
pub(super) mod hand_over;
pub(super) mod hold;
mod overrides;
pub(super) mod own_configs;
mod privacy;
