//! Tests the comparison of a copy with its source, by `truemirror verify` and in the background.

pub(crate) mod background;
mod command;
