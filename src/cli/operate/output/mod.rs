//! What the commands print and ask: terminal I/O, layout, tables and JSON.

pub(super) mod causes;
pub(super) mod clusters;
pub(super) mod consent;
pub(super) mod console;
pub(super) mod json;
pub(super) mod layout;
pub(super) mod list;
pub(super) mod paragraphs;
pub(super) mod show;
pub(super) mod summary;
pub(super) mod watch;
