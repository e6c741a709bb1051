//! Figures for metrics that the state machine does not maintain: totals over all objects, and requests rejected for
//! lack of capacity.

pub mod capacity;
pub mod object_counts;
