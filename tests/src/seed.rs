//! Random choices of tests, repeatable from `CORACLE_SEED` (default 1).
//!
//! A seed fixes the requests and faults of a test, not the timing of its processes. Values that only have to be unique, such
//! as ports and serial numbers, do not come from here.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

use coracle_test_support::variables;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

thread_local! {
    /// The harness names each test's thread after the test, so a test's sequence does not depend on which others run.
    static GENERATOR: RefCell<StdRng> = {
        let mut hasher = DefaultHasher::new();
        (variables::seed(), std::thread::current().name()).hash(&mut hasher);
        RefCell::new(StdRng::seed_from_u64(hasher.finish()))
    };
}

/// The next number in this thread's sequence.
#[must_use]
pub fn next() -> u64 {
    GENERATOR.with_borrow_mut(StdRng::random)
}

/// The next number in this thread's sequence, within `range`.
#[must_use]
pub fn next_in(range: Range<u64>) -> u64 {
    GENERATOR.with_borrow_mut(|generator| generator.random_range(range))
}
