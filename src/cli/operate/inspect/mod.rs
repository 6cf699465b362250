//! `truemirror status` and `truemirror describe`, which show the mirrors and change nothing.

pub(super) mod applications;
mod commit_age;
pub(super) mod describe;
pub(crate) mod status;
