//! Tests of schedules.

pub(crate) mod golden_commands;
mod properties;
