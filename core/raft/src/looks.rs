//! Measures the cost of reads of the state. No entry can be applied during a read, so long reads delay writes.
//!
//! Reads are measured only with the feature `steps`, for tests. Without it, these types are empty.

use std::time::Duration;

/// The highest cost of any single read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Longest {
    /// The most rows that one read visited.
    pub rows: u64,
    /// The longest time that one read held the lock on the state. Meaningful only on an otherwise idle machine.
    pub took: Duration,
}

#[cfg(feature = "steps")]
mod counted {
    use std::sync::{Mutex, PoisonError};

    use coracle_store::steps;
    use tokio::time::Instant;

    use super::Longest;

    #[derive(Default)]
    pub struct Looks(Mutex<Longest>);

    /// Measures one read until it is dropped.
    pub struct Look<'a>(&'a Looks, u64, Instant);

    impl Looks {
        pub fn begin(&self) -> Look<'_> {
            Look(self, steps::taken().rows, Instant::now())
        }

        pub fn take(&self) -> Longest {
            std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
        }
    }

    impl Drop for Look<'_> {
        fn drop(&mut self) {
            let (rows, took) = (steps::taken().rows - self.1, self.2.elapsed());
            let mut longest = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
            *longest = Longest { rows: longest.rows.max(rows), took: longest.took.max(took) };
        }
    }
}

#[cfg(not(feature = "steps"))]
mod counted {
    use super::Longest;

    #[derive(Default)]
    pub struct Looks {}

    pub struct Look;

    impl Looks {
        #[allow(clippy::unused_self, reason = "as with the feature")]
        pub fn begin(&self) -> Look {
            Look
        }

        #[allow(clippy::unused_self, reason = "as with the feature")]
        pub fn take(&self) -> Longest {
            Longest::default()
        }
    }
}

pub(crate) use counted::Looks;
