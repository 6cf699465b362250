//! The decisions of a migration, in which topics move to the other cluster in several switches.
//!
//! ```text
//! switch of some topics --> note "switched" --> later switches --> finish
//!                           --> note "finished" at each site --> wind-down
//! ```
//!
//! This module decides which topics belong together (`sets`), where each group reads (`positions`),
//! which ACL changes are still synced (`acls`), and which offsets follow a group that moves later
//! (`late_offsets`).
//!
//! `readiness/rules/finish` decides whether topics may be finished, and lists what remains.
//! `server/finish.rs` records the finish. In a pair, the other site then adopts the note. Only
//! after that does `sync/finishing.rs` stop mirroring, so that neither site mistakes the stop for a
//! failover.

pub mod acls;
pub mod late_offsets;
pub mod positions;
pub mod sets;
