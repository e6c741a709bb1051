//! Randomness from a seed.
//!
//! Each caller, fault and process has dice of its own, so that leaving one out does not change what the others draw.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::distr::uniform::{SampleRange, SampleUniform};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// See the module.
pub struct Dice {
    seed: u64,
    state: RefCell<SmallRng>,
}

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self { seed, state: RefCell::new(SmallRng::seed_from_u64(seed)) }
    }

    /// The dice of somebody with this name, whatever these have drawn so far.
    pub fn of(&self, name: &str) -> Self {
        Self::new(xxh3_64_with_seed(name.as_bytes(), self.seed))
    }

    pub fn any(&self) -> u64 {
        self.state.borrow_mut().random()
    }

    pub fn draw<T: SampleUniform>(&self, range: impl SampleRange<T>) -> T {
        self.state.borrow_mut().random_range(range)
    }

    pub fn chance(&self, probability: f64) -> bool {
        self.state.borrow_mut().random_bool(probability)
    }

    /// One of these, which are at least one.
    pub fn pick<T: Clone>(&self, among: &[T]) -> T {
        among[self.draw(0..among.len())].clone()
    }

    pub fn millis(&self, range: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.draw(range))
    }

    /// Let some milliseconds pass.
    pub async fn rest(&self, range: RangeInclusive<u64>) {
        tokio::time::sleep(self.millis(range)).await;
    }
}
