//! Tests of rate limits.

pub(crate) mod golden_commands;
mod properties;
