//! Tests of groups.

pub(crate) mod golden_commands;
mod properties;
