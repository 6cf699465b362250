//! The patterns of `mirror.topics`, as a note for the other site of a pair. Must not match them.

use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SelectionNote {
    pub include: Vec<Arc<str>>,
    pub exclude: Vec<Arc<str>>,
}
