//! The stored format of the state topic record (a *note*) with a mirror's topic selection: the
//! include and exclude patterns from its configuration.

use std::sync::Arc;

use crate::schema::wire_struct;

wire_struct! {
    /// Value of type 71: the patterns of `mirror.topics`.
    pub struct SelectionFields {
        include: Vec<Arc<str>> [0..],
        exclude: Vec<Arc<str>> [0..],
    }
}
