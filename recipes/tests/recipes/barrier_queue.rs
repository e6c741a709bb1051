//! Tests of barrier queues.

mod conditions;
mod expiry;
mod fan_in;
pub(crate) mod golden_output;
mod model;
mod named_items;
mod properties;
mod steps;
mod undelivered_items;
