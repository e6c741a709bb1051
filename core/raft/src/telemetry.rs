//! Measurements of a node: the source data for metrics and request traces. No decision of the node depends on them.

pub(crate) mod entry_timing;
pub(crate) mod metrics;
#[cfg(debug_assertions)]
pub(crate) mod read_cost;
pub mod request_trace;
