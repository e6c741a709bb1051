//! Raises the feature level to the highest one that every member supports. Only the leader proposes this.
//!
//! An unreachable member might run an older version, so the level does not rise until that member responds or is
//! removed. The exception is a new cluster, which does not wait for members that have not started yet. It rejects
//! older versions as peers instead.
//!
//! A member started with `--hold-level` reports the current level as its highest, so that it can be downgraded.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, Flaw, Level, Principal, Revision};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, timeout};

use crate::forward::{Answer, Ask, Failure, Request};
use crate::inner::Inner;
use crate::node::Circumstance;
use crate::types::{NodeId, Payload};
use crate::world;

/// How often the leader polls members that were unreachable or too old.
const TICK: Duration = Duration::from_secs(1);
/// The basis of the time for which this may delay a new leader's first writes.
const AT_FIRST: Duration = Duration::from_millis(100);
const AGAIN: Duration = Duration::from_millis(10);

pub async fn run(node: Arc<Inner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut told = None;
    while !node.shared.stopping() {
        tick.tick().await;
        if node.leads()
            && let Raised::WaitsFor(member) = raise(&node, node.timing.with_round_trips(TICK, 2)).await
            && told.replace(member) != Some(member)
        {
            tracing::info!(
                member,
                "the feature level cannot rise yet, because a member runs an older version, has --hold-level, or is unreachable"
            );
        }
    }
}

/// Runs before a new leader accepts requests, so that its first writes use the highest possible feature level.
pub async fn first(node: &Inner) {
    // Wait longer in a new cluster, which would otherwise stay at its initial level for as long as a member is down.
    let patience = node.timing.with_round_trips(if is_new(node) { TICK } else { AT_FIRST }, 2);
    let raised = async {
        // The first entry of a term may be refused for a moment.
        while matches!(raise(node, patience).await, Raised::NotYet) {
            tokio::time::sleep(AGAIN).await;
        }
    };
    let _ = timeout(2 * patience, raised).await;
}

/// Returns the highest feature level that this node accepts.
pub fn offered(node: &Inner) -> Level {
    if node.holds_level { node.shared.read().store.level() } else { world::newest_level() }
}

enum Raised {
    Done,
    /// This member supports no higher level, or is unreachable.
    WaitsFor(NodeId),
    /// The level can rise, but this attempt failed.
    NotYet,
}

async fn raise(node: &Inner, patience: Duration) -> Raised {
    let level = || node.shared.read().store.level();
    if level() >= world::newest_level() {
        return Raised::Done;
    }
    let asked = peers(node);
    let (common, behind) = common(node, &asked, patience).await;
    if common <= level() {
        return Raised::WaitsFor(behind);
    }
    // A member that has joined in the meantime may run any version.
    if peers(node) != asked {
        return Raised::NotYet;
    }
    let (principal, idempotency, guards) = (Principal("cluster".into()), None, Vec::new());
    let command = Command { principal, idempotency, guards, action: Action::Raise(common) };
    let payload = Payload { time: node.shared.clock.stamp(), command: command.encode().into() };
    if node.raft.client_write(payload).await.is_err() {
        return Raised::NotYet;
    }
    tracing::info!(level = common.0, "raised the feature level; all members support it");
    Raised::Done
}

/// Returns whether nothing has ever been written to the store.
fn is_new(node: &Inner) -> bool {
    node.shared.read().store.revision() == Revision(0)
}

fn peers(node: &Inner) -> Vec<NodeId> {
    let membership = node.raft.metrics().borrow_watched().membership_config.clone();
    membership.membership().nodes().map(|(id, _)| *id).filter(|id| *id != node.id).collect()
}

/// Returns the highest level that all members support, and a member that supports no higher one. In a new cluster,
/// unreachable members are ignored.
async fn common(node: &Inner, peers: &[NodeId], patience: Duration) -> (Level, NodeId) {
    let is_new = is_new(node) || Flaw::LevelRaisedEarly.is_on();
    let known = join_all(peers.iter().map(|&peer| async move {
        let level = match node.ask(peer, &Request::Ask(Ask::Level), Instant::now() + patience).await {
            Ok(Answer::Level(level)) => level,
            // An older version is rejected in the handshake. One that is already connected would keep using its own
            // rules.
            Ok(Answer::Failed(Failure::NotLeader)) | Err(Circumstance::CommitTimeout)
                if is_new && !node.peers.is_older(peer) =>
            {
                world::newest_level()
            }
            _ => Level::FIRST,
        };
        (level, peer)
    }));
    known.await.into_iter().fold((offered(node), node.id), std::cmp::min)
}
