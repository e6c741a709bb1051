//! Configures property tests. By default they run a few cases with a fixed seed.
//!
//! `LONG=100 SEED=7 cargo test -p coracle-recipes` runs a hundred times as many cases, and different ones for each
//! seed.

#![allow(clippy::disallowed_methods, reason = "tests may look around, what they test may not")]

use proptest::test_runner::{Config, RngSeed};

pub fn runs(cases: u32) -> Config {
    let env_number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let long = env_number("LONG").map_or(1, |long| u32::try_from(long).expect("not so many"));
    let rng_seed = RngSeed::Fixed(env_number("SEED").unwrap_or(1));
    Config { cases: cases.saturating_mul(long), rng_seed, failure_persistence: None, ..Config::default() }
}
