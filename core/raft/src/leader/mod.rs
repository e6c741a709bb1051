//! The background tasks that act only on the leader: session expiry and renewals, timers, log time, compaction, cluster
//! settings, the feature level, the incarnation, and the handover of leadership on a full disk.

pub mod clocks;
mod compaction;
pub mod epoch;
pub mod feature_level;
mod handover;
pub mod incarnation;
mod retention;
mod session_countdown;
mod session_expiry;
pub mod session_renewals;
pub mod settings;
mod timers;

use std::sync::Arc;

use crate::state::inner::NodeInner;

/// Returns these tasks, as futures that run concurrently until the node stops.
pub fn background_tasks(node: &Arc<NodeInner>) -> Vec<futures::future::BoxFuture<'static, ()>> {
    vec![
        Box::pin(session_expiry::run(node.clone())),
        Box::pin(session_renewals::run(node.clone())),
        Box::pin(compaction::run(node.clone())),
        Box::pin(retention::run(node.clone())),
        Box::pin(feature_level::run(node.clone())),
        Box::pin(incarnation::run(node.clone())),
        Box::pin(settings::run(node.clone())),
        Box::pin(timers::run(node.clone())),
        Box::pin(clocks::run(node.clone())),
        Box::pin(clocks::learn_log_time(node.clone())),
        Box::pin(handover::run(node.clone())),
    ]
}
