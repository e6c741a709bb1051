//! Tests of barrier queues.

mod conditions;
pub(crate) mod golden_output;
mod model;
mod named_items;
mod properties;
mod steps;
