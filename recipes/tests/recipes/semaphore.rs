//! Tests of semaphores.

pub(crate) mod golden_commands;
