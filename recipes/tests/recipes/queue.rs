//! Tests of queues.

mod feature_level;
pub(crate) mod golden_commands;
mod large;
mod limits;
mod model;
mod properties;
mod steps;
