//! The background tasks that drive the replicated state and its storage.
//!
//! Only the leader acts on session expiry and renewals, timers, log time, compaction, cluster settings, the feature
//! level, and the handover of leadership on a full disk. Checkpoints, the disk monitor and the hash check run on every
//! node.

mod behind;
mod checkpoints;
pub mod clocks;
pub mod deadlines;
pub mod epoch;
mod expiry;
mod handover;
mod hashes;
mod history;
pub mod incarnation;
pub mod level;
mod renewals;
mod room;
pub mod settings;
mod timers;

pub use checkpoints::{CheckpointFigures, CheckpointsAsked, write as checkpoint_now};
pub use renewals::Renewals;

use std::sync::Arc;

use crate::inner::Inner;

/// Returns the background tasks of a node, as futures that run concurrently until the node stops.
pub fn duties(node: &Arc<Inner>) -> Vec<futures::future::BoxFuture<'static, ()>> {
    vec![
        Box::pin(expiry::run(node.clone())),
        Box::pin(renewals::run(node.clone())),
        Box::pin(history::run(node.clone())),
        Box::pin(level::run(node.clone())),
        Box::pin(incarnation::run(node.clone())),
        Box::pin(settings::run(node.clone())),
        Box::pin(timers::run(node.clone())),
        Box::pin(clocks::run(node.clone())),
        Box::pin(checkpoints::run(node.clone())),
        Box::pin(hashes::run(node.clone())),
        Box::pin(handover::run(node.clone())),
        Box::pin(room::run(node.clone())),
    ]
}
