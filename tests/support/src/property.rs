//! Configures property tests. The fast tier runs a sample of their cases, with a fixed seed.
//!
//! `CORACLE_LONG=1`, which `tests/slow` sets, runs all cases. `CORACLE_LONG=100 CORACLE_SEED=7 cargo test -p coracle-recipes`
//! runs a hundred times as many, and different ones for each seed.

use proptest::test_runner::{Config, RngSeed};

use crate::variables;

/// One in this many cases runs. It is a prime, so that a sample of nested loops varies in each of them.
#[must_use]
pub fn stride() -> usize {
    if variables::long().is_some() { 1 } else { 13 }
}

/// The configuration of a test that runs `cases` cases in the slow tier.
#[must_use]
pub fn runs(cases: u64) -> Config {
    let cases = cases.div_ceil(stride() as u64) * variables::long().unwrap_or(1);
    let cases = u32::try_from(cases).expect("CORACLE_LONG is too large");
    let rng_seed = RngSeed::Fixed(variables::seed());
    Config { cases, rng_seed, failure_persistence: None, ..Config::default() }
}
