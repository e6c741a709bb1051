//! Tests of counters.

pub(crate) mod golden_commands;
mod properties;
