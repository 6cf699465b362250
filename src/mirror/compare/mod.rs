//! Compares mirrored partitions with their source: once before the first append (`alignment`), and
//! by sampling in the background (`verification`). A difference fails the partition; `sync` does
//! any repair.

mod alignment;
mod markers;
mod tails;
mod verification;

pub(super) use self::alignment::Aligner;
pub(super) use self::tails::tail_read;
pub(super) use self::verification::Verifier;
