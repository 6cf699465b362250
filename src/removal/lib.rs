//! Previews the repair of a diverged topic: whether the destination differs from the source, which
//! records `on_divergence` would remove by deleting or truncating it, and whether every later step
//! is allowed. `plan`, `check`, dry runs and the process that carries out the repair all use this
//! crate, so they agree. It never changes a cluster.

mod amount;
mod blocker;
mod comparison;
mod control_records;
mod creation;
mod groups;
mod later_steps;
mod needs;
mod preview;
mod subject;
mod unknown;

pub use self::amount::Amount;
pub use self::blocker::{RepairBlocker, Resource};
pub use self::comparison::{TopicComparison, rescue_starts_of};
pub use self::creation::may_create;
pub use self::groups::{ClusterGroupOffsets, GroupMoves, GroupPositions};
pub use self::needs::Extent;
pub use self::preview::{Preview, Removal};
pub use self::subject::{Recorded, Settings, Subject};
pub use self::unknown::Unknown;
