//! Tests of topics and subscriptions.

mod bounded_cost;
mod forwarding;
mod gaps;
pub(crate) mod golden_commands;
mod model;
mod owed;
mod properties;
mod unconsumed;
mod unrelated;
