//! Upkeep of a running node: follow the leader and the membership, sweep late waits.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use tokio::time::Instant;

use crate::inner::Inner;
use crate::leader::{clocks, epoch, incarnation, level, settings};
use crate::types::NodeId;
use crate::world;

/// How often waits are looked through for those that are late.
const SWEEP: Duration = Duration::from_millis(20);

/// Run a task that the node cannot do without. If it panics the node has to `stop`: it would look ready, and expire no
/// session or answer no read any more.
pub async fn vital(task: impl Future<Output = ()>, stop: impl FnOnce(&str)) {
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        let message =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        stop(&format!("a task of the node has panicked: {}", message.unwrap_or("see the log")));
    }
}

/// Keep the atomics and the address book up to what openraft knows.
pub async fn mirror(node: Arc<Inner>) {
    let mut metrics = node.raft.server_metrics();
    let (mut known, mut addressed) = (None, BTreeSet::new());
    loop {
        let mut server = metrics.borrow_watched().clone();
        if server.current_leader != known && server.current_leader == Some(node.id) {
            node.peers_seen.succession.cleared().await;
            clocks::first(&node).await;
            if epoch::first(&node).await {
                level::first(&node).await;
                incarnation::first(&node).await;
                settings::first(&node).await;
            } else {
                server.current_leader = None;
            }
        }
        if server.current_leader != known {
            known = server.current_leader;
            node.leader_changes.fetch_add(1, Ordering::Relaxed);
            node.shared.since.leader_changed();
            tracing::info!(leader = known, term = server.vote.leader_id.term, "leader changed");
        }
        node.shared.follow(server.current_leader);
        let membership = server.membership_config.membership();
        let present: BTreeSet<NodeId> =
            membership.nodes().map(|(id, _)| *id).filter(|id| *id != node.id).collect();
        for (id, member) in membership.nodes().filter(|(id, _)| **id != node.id) {
            node.peers.learn(*id, member);
        }
        addressed.difference(&present).for_each(|gone| node.peers.forget(*gone));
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

/// Give up on late waits; remember what peers have acknowledged; notice that consensus has died.
pub async fn sweep(node: Arc<Inner>) {
    let mut tick = tokio::time::interval(SWEEP);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut leading_since = None;
    let mut saving: Option<world::Task<()>> = None;
    for round in 1_u64.. {
        tick.tick().await;
        let now = Instant::now();
        node.shared.index.expire(now);
        node.shared.revision.expire(now);
        let metrics = node.raft.metrics().borrow_watched().clone();
        // At once: a peer may be killed, rolled back and here again before a second has passed.
        let committed = metrics.local_committed.map_or(0, |id| id.index);
        // Its own disk is one of them: the others are told, and know what this node had when it led.
        for (id, log) in metrics.replication.iter().flatten() {
            node.peers_seen.acknowledged(*id, log.as_ref().map_or(0, |log| log.index).min(committed));
        }
        if round % 10 != 0 {
            continue;
        }
        let led = (metrics.state == ServerState::Leader).then_some(metrics.current_term);
        if leading_since.map(|(term, _)| term) != led {
            leading_since = led.map(|term| (term, now));
        }
        let alone = metrics.membership_config.membership().voter_ids().all(|id| id == node.id);
        let silence = |since: Instant| match &metrics.last_quorum_acked {
            Some(heard) => heard.elapsed().min(since.elapsed()),
            None => since.elapsed(),
        };
        let lost =
            leading_since.is_some_and(|(_, since)| !alone && silence(since) > node.timing.leader_silence());
        node.majority_lost.store(lost, Ordering::Release);
        if round % 50 != 0 {
            continue;
        }
        if let Err(error) = &metrics.running_state
            && !node.shared.stopping()
        {
            node.shared.fail(&format!("consensus has stopped: {error}"));
        }
        // A disk may take its time, and everybody's requests are on this thread.
        if saving.as_ref().is_none_or(world::Task::is_finished) {
            let seen = node.peers_seen.clone();
            saving = Some(world::spawn_blocking(move || {
                if let Err(error) = seen.save() {
                    tracing::warn!(%error, "cannot write down what peers have acknowledged");
                }
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_that_panics_stops_the_node_and_one_that_ends_does_not() {
        let mut reasons = Vec::new();
        vital(async {}, |reason| reasons.push(reason.to_owned())).await;
        vital(async { panic!("broken") }, |reason| reasons.push(reason.to_owned())).await;
        assert_eq!(reasons, ["a task of the node has panicked: broken"]);
    }
}
