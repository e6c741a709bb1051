//! Per-node caches of values that are expensive to compute from the replicated state.

pub mod assignments;
pub mod pools;
