//! Previews what `truemirror run` would do with a configuration, without changing any cluster.
//! `survey` reads the clusters, `check` reports the problems, and `plan` lists the changes.

pub mod check;
pub mod mirrors;
pub mod plan;
pub mod survey;
mod wording;
