//! `truemirror status` and `truemirror describe`, which show the mirrors and change nothing.

pub(super) mod applications;
pub(super) mod describe;
pub(crate) mod status;
