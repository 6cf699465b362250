//! The input and output that several commands share: `--config`, `--topics`, standard input, tables
//! and JSON. Must not send requests.

pub mod arguments;
pub mod output;
pub mod selection;
pub mod stdin;
