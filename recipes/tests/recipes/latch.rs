//! Tests of latches.

pub(crate) mod golden_commands;
mod properties;
