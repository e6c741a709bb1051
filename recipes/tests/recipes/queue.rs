//! Tests of queues.

mod feature_level;
mod flow;
pub(crate) mod golden_commands;
pub(crate) mod golden_flow;
mod large;
mod limits;
mod losses;
mod model;
mod owed;
mod properties;
mod replacement;
mod steps;
mod visibility_timers;
