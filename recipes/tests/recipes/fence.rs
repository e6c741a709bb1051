//! Tests of fences.

pub(crate) mod golden_commands;
mod properties;
