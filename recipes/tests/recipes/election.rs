//! Tests of elections.

pub(crate) mod golden_commands;
