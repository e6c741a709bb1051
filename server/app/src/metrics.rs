//! Figures for metrics that the state machine does not maintain: totals over all objects, requests rejected for
//! lack of capacity, and DNS queries.

pub mod capacity;
pub mod dns;
pub mod object_counts;
