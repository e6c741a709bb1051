//! Tests of queues.

pub(crate) mod golden_commands;
mod large;
mod limits;
mod model;
mod properties;
mod steps;
