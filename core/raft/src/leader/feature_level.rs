//! Raises the feature level to the highest one that every member supports. Only the leader proposes this.
//!
//! An unreachable member might run an older version, so the level does not rise until that member responds or is
//! removed. The exception is a new cluster, which does not wait for members that have not started yet. It rejects
//! older versions as peers instead.
//!
//! A member started with `--hold-level` reports the current level as its highest, so that it can be downgraded.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, FeatureLevel, InjectedBug, Principal, Revision};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, timeout};

use crate::errors::Unavailable;
use crate::messages::{PeerFailure, PeerQuery, PeerRequest, PeerResponse};
use crate::runtime;
use crate::state::inner::NodeInner;
use crate::types::{NodeId, Payload};

/// How often the leader polls members that were unreachable or too old.
const TICK: Duration = Duration::from_secs(1);
/// The basis of the time for which this may delay a new leader's first writes.
const ELECTION_WAIT: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last_logged = None;
    while !node.shared.stopping() {
        tick.tick().await;
        if node.is_leader()
            && let RaiseOutcome::WaitsFor(member) = raise(&node, node.timing.with_round_trips(TICK, 2)).await
            && last_logged.replace(member) != Some(member)
        {
            tracing::info!(
                member,
                "the feature level cannot rise yet, because a member runs an older version, has --hold-level, or is unreachable"
            );
        }
    }
}

/// Runs before a new leader accepts requests, so that its first writes use the highest possible feature level.
pub async fn on_elected(node: &NodeInner) {
    // Wait longer in a new cluster, which would otherwise stay at its initial level for as long as a member is down.
    let max_wait = node.timing.with_round_trips(if is_new(node) { TICK } else { ELECTION_WAIT }, 2);
    let raised = async {
        // The first entry of a term may be refused for a moment.
        while matches!(raise(node, max_wait).await, RaiseOutcome::NotYet) {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    let _ = timeout(2 * max_wait, raised).await;
}

/// Returns the highest feature level that this node accepts.
pub fn offered(node: &NodeInner) -> FeatureLevel {
    if node.holds_feature_level { node.shared.read().store.level() } else { runtime::newest_level() }
}

enum RaiseOutcome {
    Done,
    /// This member supports no higher level, or is unreachable.
    WaitsFor(NodeId),
    /// The level can rise, but this attempt failed.
    NotYet,
}

async fn raise(node: &NodeInner, max_wait: Duration) -> RaiseOutcome {
    let level = || node.shared.read().store.level();
    if level() >= runtime::newest_level() {
        return RaiseOutcome::Done;
    }

    let queried_peers = peers(node);
    let (common, behind) = common_level(node, &queried_peers, max_wait).await;
    if common <= level() {
        return RaiseOutcome::WaitsFor(behind);
    }

    // A raise can change the default settings. A concurrent change would write the old ones back.
    let _settings = node.settings_lock.lock().await;
    // A member that has joined in the meantime may run any version.
    if peers(node) != queried_peers {
        return RaiseOutcome::NotYet;
    }

    let principal = Principal("cluster".into());
    let idempotency = None;
    let guards = Vec::new();
    let command = Command { principal, idempotency, guards, action: Action::RaiseLevel(common) };
    let payload = Payload { time: node.shared.clock.stamp(), command: command.encode().into() };
    if node.raft.client_write(payload).await.is_err() {
        return RaiseOutcome::NotYet;
    }

    tracing::info!(level = common.0, "raised the feature level; all members support it");
    RaiseOutcome::Done
}

/// Returns whether nothing has ever been written to the store.
fn is_new(node: &NodeInner) -> bool {
    node.shared.read().store.revision() == Revision(0)
}

fn peers(node: &NodeInner) -> Vec<NodeId> {
    let membership = node.raft.metrics().borrow_watched().membership_config.clone();
    membership.membership().nodes().map(|(id, _)| *id).filter(|id| *id != node.id).collect()
}

/// Returns the highest level that all members support, and a member that supports no higher one. In a new cluster,
/// unreachable members are ignored.
async fn common_level(node: &NodeInner, peers: &[NodeId], max_wait: Duration) -> (FeatureLevel, NodeId) {
    let is_new = is_new(node) || InjectedBug::LevelRaisedEarly.is_on();
    let known = join_all(peers.iter().map(|&peer| async move {
        let level = match node
            .call_peer(peer, &PeerRequest::Query(PeerQuery::FeatureLevel), Instant::now() + max_wait)
            .await
        {
            Ok(PeerResponse::FeatureLevel(level)) => level,
            // An older version is rejected in the handshake. One that is already connected would keep using its own
            // rules.
            Ok(PeerResponse::Failed(PeerFailure::NotLeader)) | Err(Unavailable::CommitTimeout)
                if is_new && !node.peers.is_legacy_version(peer) =>
            {
                runtime::newest_level()
            }
            _ => FeatureLevel::FIRST,
        };
        (level, peer)
    }));

    known.await.into_iter().fold((offered(node), node.id), std::cmp::min)
}
