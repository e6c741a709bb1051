//! Housekeeping tasks of a running node: they mirror the leader and the membership from openraft, and expire overdue
//! waits.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::leader::{clocks, epoch, feature_level, incarnation, settings};
use crate::runtime;
use crate::state::inner::NodeInner;
use crate::types::NodeId;

/// How often waiters are checked for expired deadlines.
const SWEEP_INTERVAL: Duration = Duration::from_millis(20);

/// Runs an essential task, and calls `stop` if it panics. Otherwise the node would appear ready while it no longer
/// expires sessions or serves reads.
pub async fn stop_node_on_panic(task: impl Future<Output = ()>, stop: impl FnOnce(&str)) {
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        let message =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        stop(&format!("a background task panicked: {}", message.unwrap_or("see the log")));
    }
}

/// Keeps the cached leader and the transport's peer list in sync with openraft, and runs a new leader's first steps.
pub async fn mirror_raft_state(node: Arc<NodeInner>) {
    let mut metrics = node.raft.server_metrics();
    let mut known = None;
    let mut addressed = BTreeSet::new();

    loop {
        let mut server = metrics.borrow_watched().clone();
        if server.current_leader != known && server.current_leader == Some(node.id) {
            node.peer_tracker.succession.cleared().await;
            clocks::on_elected(&node).await;
            if epoch::on_elected(&node).await && feature_level::on_elected(&node).await {
                incarnation::on_elected(&node).await;
                settings::on_elected(&node).await;
            } else {
                server.current_leader = None;
            }
        }

        if server.current_leader != known {
            known = server.current_leader;
            node.leader_changes.fetch_add(1, Ordering::Relaxed);
            node.leaders_seen.fetch_add(u64::from(known.is_some()), Ordering::Relaxed);
            node.shared.baseline.leader_changed();
            tracing::info!(leader = known, term = server.vote.leader_id.term, "leader changed");
        }
        node.shared.set_leader(server.current_leader);

        let membership = server.membership_config.membership();
        let present: BTreeSet<NodeId> =
            membership.nodes().map(|(id, _)| *id).filter(|id| *id != node.id).collect();
        for (id, member) in membership.nodes().filter(|(id, _)| **id != node.id) {
            node.peers.set_member(*id, member);
        }
        addressed.difference(&present).for_each(|gone| node.peers.remove_member(*gone));
        addressed = present;

        if server.state == ServerState::Shutdown {
            return;
        }
        if metrics.changed().await.is_err() {
            break;
        }
    }

    if !node.shared.stopping() {
        node.shared.fail("consensus has stopped: see the log for the first error");
    }
}

/// Expires overdue waits, records what peers have acknowledged, and detects a stopped Raft instance.
pub async fn sweep(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(SWEEP_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut saving: Option<runtime::Task<()>> = None;

    for round in 1..=u64::MAX {
        tick.tick().await;
        let now = Instant::now();
        node.shared.index.expire(now);
        node.shared.revision.expire(now);

        let metrics = node.raft.metrics().borrow_watched().clone();
        // On every tick, because a peer may be killed, rolled back and restarted within a second.
        let committed = metrics.local_committed.map_or(0, |id| id.index);
        // This includes the leader itself, so the others learn through gossip what it had stored while it led.
        for (id, log) in metrics.replication.iter().flatten() {
            node.peer_tracker.acknowledged(*id, log.as_ref().map_or(0, |log| log.index).min(committed));
        }

        if round % 50 != 0 {
            continue;
        }
        if let Err(error) = &metrics.running_state
            && !node.shared.stopping()
        {
            node.shared.fail(&format!("consensus has stopped: {error}"));
        }

        // Save on another thread: the disk may be slow, and this thread serves all requests.
        if saving.as_ref().is_none_or(runtime::Task::is_finished) {
            let seen = node.peer_tracker.clone();
            saving = Some(runtime::spawn_blocking(move || {
                if let Err(error) = seen.save() {
                    tracing::warn!(%error, "cannot save the log indexes that peers have acknowledged");
                }
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_panicking_task_stops_the_node() {
        let mut reasons = Vec::new();
        stop_node_on_panic(async {}, |reason| reasons.push(reason.to_owned())).await;
        stop_node_on_panic(async { panic!("broken") }, |reason| reasons.push(reason.to_owned())).await;
        assert_eq!(reasons, ["a background task panicked: broken"]);
    }
}
