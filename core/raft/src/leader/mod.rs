//! The background tasks that drive the replicated state and its storage.
//!
//! Only the leader acts on session expiry and renewals, timers, log time, compaction, cluster settings, the feature
//! level, and the handover of leadership on a full disk. Checkpoints, the disk monitor and the hash check run on every
//! node.

pub mod clocks;
mod compaction;
pub mod epoch;
pub mod feature_level;
mod handover;
pub mod incarnation;
mod session_expiry;
mod session_renewals;
pub mod settings;
mod timers;

pub use crate::maintenance::checkpoints::{CheckpointMetrics, CheckpointRequests, write as checkpoint_now};
pub use session_renewals::RenewalQueue;

use std::sync::Arc;

use crate::maintenance::checkpoints;
use crate::maintenance::disk_monitor;
use crate::maintenance::hash_check;
use crate::state::inner::NodeInner;

/// Returns the background tasks of a node, as futures that run concurrently until the node stops.
pub fn background_tasks(node: &Arc<NodeInner>) -> Vec<futures::future::BoxFuture<'static, ()>> {
    vec![
        Box::pin(session_expiry::run(node.clone())),
        Box::pin(session_renewals::run(node.clone())),
        Box::pin(compaction::run(node.clone())),
        Box::pin(feature_level::run(node.clone())),
        Box::pin(incarnation::run(node.clone())),
        Box::pin(settings::run(node.clone())),
        Box::pin(timers::run(node.clone())),
        Box::pin(clocks::run(node.clone())),
        Box::pin(checkpoints::run(node.clone())),
        Box::pin(hash_check::run(node.clone())),
        Box::pin(handover::run(node.clone())),
        Box::pin(disk_monitor::run(node.clone())),
    ]
}
