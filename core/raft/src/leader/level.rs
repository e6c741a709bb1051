//! The level of the log: the leader raises it to what every member can apply.
//!
//! A member that cannot be asked might be an older build, so nothing is raised without it; removing it is enough. Only a new
//! cluster does not wait for members that are still to come: an older build is refused there as a peer.
//!
//! A member that holds the level answers as an older build would, so that it can become one again.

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

/// How often members are asked that could not be asked before, or were too old.
const TICK: Duration = Duration::from_secs(1);
/// How long the first writes of a new leader wait for this at most.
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
                "new rules wait for a member that is of an older version, holds the level, or is away"
            );
        }
    }
}

/// A node has begun to lead, and nobody knows yet: what it is going to write is written by the newest rules, if it can be.
pub async fn first(node: &Inner) {
    // A new cluster stays at what it begins with for as long as a member is away.
    let patience = node.timing.with_round_trips(if is_new(node) { TICK } else { AT_FIRST }, 2);
    let raised = async {
        // The first entry of a term may be refused for a moment.
        while matches!(raise(node, patience).await, Raised::NotYet) {
            tokio::time::sleep(AGAIN).await;
        }
    };
    let _ = timeout(2 * patience, raised).await;
}

/// The highest level that this node agrees to.
pub fn offered(node: &Inner) -> Level {
    if node.holds_level { node.shared.read().store.level() } else { world::newest_level() }
}

enum Raised {
    Done,
    /// A member that offers no more, or is away.
    WaitsFor(NodeId),
    /// It could be, and the entry came to nothing.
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
    // Who has joined meanwhile may be of any version.
    if peers(node) != asked {
        return Raised::NotYet;
    }
    let (principal, idempotency, guards) = (Principal("cluster".into()), None, Vec::new());
    let command = Command { principal, idempotency, guards, action: Action::Raise(common) };
    let payload = Payload { time: node.shared.clock.stamp(), command: command.encode().into() };
    if node.raft.client_write(payload).await.is_err() {
        return Raised::NotYet;
    }
    tracing::info!(level = common.0, "every member knows this level of the log: it is in force");
    Raised::Done
}

/// Nothing was ever written.
fn is_new(node: &Inner) -> bool {
    node.shared.read().store.revision() == Revision(0)
}

fn peers(node: &Inner) -> Vec<NodeId> {
    let membership = node.raft.metrics().borrow_watched().membership_config.clone();
    membership.membership().nodes().map(|(id, _)| *id).filter(|id| *id != node.id).collect()
}

/// The highest level that all members offer, or of a new cluster those that are there; and who offers no higher one.
async fn common(node: &Inner, peers: &[NodeId], patience: Duration) -> (Level, NodeId) {
    let is_new = is_new(node) || Flaw::LevelRaisedEarly.is_on();
    let known = join_all(peers.iter().map(|&peer| async move {
        let level = match node.ask(peer, &Request::Ask(Ask::Level), Instant::now() + patience).await {
            Ok(Answer::Level(level)) => level,
            // An older build is refused when it greets. One that has greeted already would go on by its own rules.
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
