//! Judges by progress whether this node can serve, and whether it should lead (`docs/internals/design/replication.md`).
//!
//! A heartbeat shows only that small packets pass in one direction. So `monitor` probes with real reads, and collects a
//! `sample` several times a second. From the samples, `verdict` decides about outages, `stalls` measures what holds up a
//! leader, and `campaign` decides when to hold back an election. A stalled leader hands over in `resignation`, if a
//! follower's `rehearsal` shows that this helps. The followers then choose its successor in `takeover`.
//!
//! Everything here affects availability only. A wrong judgment costs at most an ordinary election or a rejected request.

pub mod campaign;
mod explanation;
mod monitor;
pub mod probe;
mod readings;
mod rehearsal;
mod resignation;
mod sample;
mod stalls;
mod takeover;
mod verdict;

use std::sync::Arc;

use crate::state::inner::NodeInner;

/// Returns these tasks, as futures that run concurrently until the node stops.
pub fn background_tasks(node: &Arc<NodeInner>) -> Vec<futures::future::BoxFuture<'static, ()>> {
    vec![Box::pin(monitor::run(node.clone())), Box::pin(resignation::run(node.clone()))]
}
