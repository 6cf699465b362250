//! The readiness rules for topics that the source has deleted or recreated, and for their kept
//! copies.

pub(crate) mod kept_copies;
pub(crate) mod recreated;
pub(crate) mod recreated_logs;
pub(crate) mod undo;
pub(crate) mod written_copies;
