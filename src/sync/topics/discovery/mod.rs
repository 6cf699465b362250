//! Finds out what there is to reconcile: the topics of both clusters, which of them the mirror
//! selects, and the identity and state topic of the source.

pub(super) mod listing;
pub(super) mod selection;
pub(super) mod source_id;
pub(super) mod source_states;
pub(super) mod source_without_ids;
