//! The stored format of the note with a mirror's topic selection: the include and exclude patterns
//! from its configuration.

use std::sync::Arc;

use truemirror_domain::state_topic::selection::SelectionNote;

use crate::schema::wire_struct;

wire_struct! {
    /// Value of type 71: the patterns of `mirror.topics`.
    pub struct SelectionFields {
        include: Vec<Arc<str>> [0..],
        exclude: Vec<Arc<str>> [0..],
    }
}

impl SelectionFields {
    pub(crate) fn of(selection: &SelectionNote) -> Self {
        let SelectionNote { include, exclude } = selection.clone();
        Self { include, exclude }
    }

    pub(crate) fn into_note(self) -> SelectionNote {
        let Self { include, exclude } = self;
        SelectionNote { include, exclude }
    }
}
