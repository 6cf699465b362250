//! Compares copies with their source: before the first append, and in the background. Must not
//! repair a difference.

mod alignment;
mod markers;
mod tails;
mod verification;

pub(super) use self::alignment::Aligner;
pub(super) use self::tails::tail_read;
pub(super) use self::verification::Verifier;
