//! Terminal input and output that several `truemirror` commands share: the `--config` and
//! `--topics` arguments, standard input, tables and JSON.

pub mod arguments;
pub mod output;
pub mod selection;
pub mod stdin;
