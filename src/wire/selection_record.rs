//! The fields of the note about the topics that a mirror selects. Must not match a pattern.

use std::sync::Arc;

use crate::schema::wire_struct;

wire_struct! {
    /// Value of type 71: the patterns of `mirror.topics`.
    pub struct SelectionFields {
        include: Vec<Arc<str>> [0..],
        exclude: Vec<Arc<str>> [0..],
    }
}
