//! The random choices of a journey. They come from the seeded generator that the processes use too.

use std::time::Duration;

use truemirror_host::random::random;

pub(super) fn chance(percent: usize) -> bool {
    below(100) < percent
}

pub(super) fn below(end: usize) -> usize {
    usize::try_from(random::<u32>()).unwrap() % end
}

/// Both ends are possible.
pub(super) fn offset_between(first: i64, last: i64) -> i64 {
    first + i64::from(random::<u32>()) % (last - first + 1)
}

pub(super) fn one_of<T: Clone>(items: &[T]) -> T {
    items[below(items.len())].clone()
}

pub(super) fn millis_below(end: u64) -> Duration {
    Duration::from_millis(random::<u64>() % end)
}
