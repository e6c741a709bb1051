//! Reads the environment variables that change what a test does.
//!
//! Their names start with `CORACLE_`, so that no variable of another program can affect a test. An empty variable counts
//! as unset.

use std::fmt::Display;
use std::str::FromStr;

/// Returns the value of the variable `name`, if it is set.
///
/// # Panics
/// If the value is not a valid `T`.
#[must_use]
pub fn read<T: FromStr<Err: Display>>(name: &str) -> Option<T> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
    let text = value.to_str().unwrap_or_else(|| panic!("{name} is not UTF-8"));
    Some(text.parse().unwrap_or_else(|error| panic!("{name}={text} is invalid: {error}")))
}

/// `CORACLE_SEED`, from which random tests derive their choices. The default is 1.
#[must_use]
pub fn seed() -> u64 {
    read("CORACLE_SEED").unwrap_or(1)
}

/// `CORACLE_LONG`, which multiplies the number of generated cases. The slow tier sets it to 1.
#[must_use]
pub fn long() -> Option<u64> {
    read("CORACLE_LONG")
}

/// Whether `CORACLE_REWRITE=1` tells tests to replace their expected output instead of comparing with it.
#[must_use]
pub fn should_rewrite() -> bool {
    read::<u8>("CORACLE_REWRITE").is_some_and(|value| value != 0)
}
