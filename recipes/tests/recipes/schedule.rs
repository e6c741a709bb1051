//! Tests of schedules.

mod clocks;
pub(crate) mod golden_commands;
mod properties;
