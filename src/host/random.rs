//! Random numbers for jitter, orders and names. A simulation seeds them. Must not make secrets.

#[cfg(test)]
use rand::rngs::StdRng as Generator;
#[cfg(not(test))]
use rand::rngs::ThreadRng as Generator;

use rand::Rng;
use rand::distr::{Distribution, StandardUniform};
use rand::seq::SliceRandom;

/// A random value; a float is between 0 and 1.
pub(crate) fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    with_generator(Rng::random)
}

/// Puts the items in a random order.
pub(crate) fn shuffle<T>(items: &mut [T]) {
    with_generator(|generator| items.shuffle(generator));
}

#[cfg(not(test))]
fn with_generator<T>(draw: impl FnOnce(&mut Generator) -> T) -> T {
    draw(&mut rand::rng())
}

#[cfg(test)]
thread_local! {
    static SEEDED: std::cell::RefCell<Generator> = std::cell::RefCell::new(rand::SeedableRng::from_os_rng());
}

#[cfg(test)]
fn with_generator<T>(draw: impl FnOnce(&mut Generator) -> T) -> T {
    SEEDED.with_borrow_mut(draw)
}

/// Fixes all numbers of this thread.
#[cfg(test)]
pub(super) fn set_seed(seed: u64) {
    SEEDED.set(rand::SeedableRng::seed_from_u64(seed));
}
