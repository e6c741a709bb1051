//! Per-node caches of values that are expensive to compute from the replicated state.

pub mod assignments;
mod lru;
pub mod pools;
pub mod service_lists;
