//! The fields of the notes that let running clients follow a move.

use std::sync::Arc;

use crate::schema::wire_struct;

wire_struct! {
    /// Value of type 97.
    pub struct ReadFenceFields {
        principals: Vec<Arc<str>> [0..],
    }
}

wire_struct! {
    /// Value of type 98.
    pub struct EpochsNotRaisedFields {
        reason: Arc<str> [0..],
    }
}
