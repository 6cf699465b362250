//! Random numbers for jitter, shuffling and generated names. A simulation seeds them to make its
//! runs repeatable, so do not use them for secrets.

use rand::distr::{Distribution, StandardUniform};
use rand::seq::SliceRandom;
use rand::{Rng, RngCore};

/// A random value; a float is between 0 and 1.
pub fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    with_generator(|generator| generator.random())
}

/// Puts the items in a random order.
pub fn shuffle<T>(items: &mut [T]) {
    with_generator(|generator| items.shuffle(generator));
}

fn with_generator<T>(draw: impl FnOnce(&mut dyn RngCore) -> T) -> T {
    #[cfg(any(test, feature = "testing"))]
    if let Some(mut seeded) = SEEDED.take() {
        let drawn = draw(&mut seeded);
        SEEDED.set(Some(seeded));
        return drawn;
    }
    draw(&mut rand::rng())
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static SEEDED: std::cell::Cell<Option<rand::rngs::StdRng>> =
        const { std::cell::Cell::new(None) };
}

/// Makes all random numbers on this thread deterministic.
#[cfg(any(test, feature = "testing"))]
pub fn set_seed(seed: u64) {
    SEEDED.set(Some(rand::SeedableRng::seed_from_u64(seed)));
}
