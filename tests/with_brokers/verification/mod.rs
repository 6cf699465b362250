//! Comparisons of a copy with its source.

mod background;
mod command;
