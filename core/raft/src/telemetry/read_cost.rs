//! Measures the cost of reads of the state. No entry can be applied during a read, so long reads delay writes.
//!
//! Only debug builds measure reads, for the tests.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use coracle_store::testing::work_counter;
use tokio::time::Instant;

/// The highest cost of any single read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LongestRead {
    /// The most rows that one read visited.
    pub rows: u64,
    /// The longest time that one read held the lock on the state. Meaningful only on an otherwise idle machine.
    pub took: Duration,
}

#[derive(Default)]
pub struct ReadCosts(Mutex<LongestRead>);

/// Measures one read until it is dropped.
pub struct ReadCostGuard<'a>(&'a ReadCosts, u64, Instant);

impl ReadCosts {
    pub fn begin(&self) -> ReadCostGuard<'_> {
        ReadCostGuard(self, work_counter::taken().rows, Instant::now())
    }

    pub fn take(&self) -> LongestRead {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for ReadCostGuard<'_> {
    fn drop(&mut self) {
        let rows = work_counter::taken().rows - self.1;
        let took = self.2.elapsed();
        let mut longest = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        *longest = LongestRead { rows: longest.rows.max(rows), took: longest.took.max(took) };
    }
}
