//! The checks that can delay or forbid a repair, because it would remove records that may still be
//! needed.

pub(super) mod expired;
pub(super) mod permit;
pub(super) mod repair_guard;
pub(super) mod transactions;
