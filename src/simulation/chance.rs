//! Helpers for the random choices of a simulation. They use the same seeded generator as the
//! simulated truemirror processes, so a seed repeats exactly.

use std::time::Duration;

use truemirror_host::random::random;

pub(crate) fn chance(percent: usize) -> bool {
    percent > 0 && below(100) < percent
}

pub(crate) fn below(end: usize) -> usize {
    usize::try_from(random::<u32>()).unwrap() % end
}

/// Both ends are inclusive.
pub(crate) fn offset_between(first: i64, last: i64) -> i64 {
    first + i64::from(random::<u32>()) % (last - first + 1)
}

pub(crate) fn one_of<T: Clone>(items: &[T]) -> T {
    items[below(items.len())].clone()
}

pub(crate) fn millis_below(end: u64) -> Duration {
    Duration::from_millis(random::<u64>() % end)
}
