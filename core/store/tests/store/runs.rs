//! Configures property tests. The fast tier runs a sample of their cases, with a fixed seed.
//!
//! `LONG=1`, which `tests/slow` sets, runs all cases. `LONG=100 SEED=7 cargo test -p coracle-recipes` runs a hundred
//! times as many, and different ones for each seed.

#![allow(clippy::disallowed_methods, reason = "tests may look around, what they test may not")]

use proptest::test_runner::{Config, RngSeed};

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// One in this many cases runs. It is a prime, so that a sample of nested loops varies in each of them.
pub fn stride() -> usize {
    if env_number("LONG").is_some() { 1 } else { 13 }
}

pub fn runs(cases: u64) -> Config {
    let cases = cases.div_ceil(stride() as u64) * env_number("LONG").unwrap_or(1);
    let cases = u32::try_from(cases).expect("LONG is too large");
    let rng_seed = RngSeed::Fixed(env_number("SEED").unwrap_or(1));
    Config { cases, rng_seed, failure_persistence: None, ..Config::default() }
}
