//! The decisions of a migration, in which topics move to the other cluster in several switches.

pub mod acls;
pub mod late_offsets;
pub mod positions;
pub mod sets;
