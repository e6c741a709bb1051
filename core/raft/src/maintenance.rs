//! The background tasks that run on every node: checkpoints, the disk monitor, the hash check, the
//! history's disk budget and backfill, and the record of a rejected data directory.

mod backfill;
pub mod checkpoints;
mod disk_monitor;
mod hash_check;
mod history_space;
mod log_retention;
pub mod rejection;

use std::sync::Arc;

use crate::state::inner::NodeInner;

/// Returns these tasks, as futures that run concurrently until the node stops.
pub fn background_tasks(node: &Arc<NodeInner>) -> Vec<futures::future::BoxFuture<'static, ()>> {
    vec![
        Box::pin(checkpoints::run(node.clone())),
        Box::pin(hash_check::run(node.clone())),
        Box::pin(disk_monitor::run(node.clone())),
        Box::pin(history_space::run(node.clone())),
        Box::pin(backfill::run(node.clone())),
    ]
}
