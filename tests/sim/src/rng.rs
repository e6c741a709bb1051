//! Seeded random number generation.
//!
//! Each client, fault and process has its own generator, so removing one does not change the values that the others
//! get.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::distr::uniform::{SampleRange, SampleUniform};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A deterministic random number generator.
pub struct SeededRng {
    seed: u64,
    state: RefCell<SmallRng>,
}

impl SeededRng {
    pub fn new(seed: u64) -> Self {
        Self { seed, state: RefCell::new(SmallRng::seed_from_u64(seed)) }
    }

    /// Derives a generator from this one's seed and a name, independently of the values generated so far.
    pub fn derive(&self, name: &str) -> Self {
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

    /// Picks a random element. The slice must not be empty.
    pub fn pick<T: Clone>(&self, among: &[T]) -> T {
        among[self.draw(0..among.len())].clone()
    }

    pub fn millis(&self, range: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.draw(range))
    }

    /// Sleeps for a random number of milliseconds in `range`.
    pub async fn sleep_millis(&self, range: RangeInclusive<u64>) {
        tokio::time::sleep(self.millis(range)).await;
    }
}
