//! What looks at the state cost: while one looks, nothing is applied.
//!
//! Counted only with the feature `steps`, for tests. Without it nothing is there.

use std::time::Duration;

/// The longest look there was.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Longest {
    /// Rows that one of them went over.
    pub rows: u64,
    /// For how long one of them held the state. Says something on a quiet machine only.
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

    /// One look, until it is dropped.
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
