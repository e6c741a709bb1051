//! Raises the feature level to the highest one that every member supports. Only the leader proposes this.
//!
//! An unreachable member might run the previous release, so the level does not rise until that member responds or is
//! removed. A member started with `--hold-level` reports the current level as its highest, so that it can be downgraded.
//!
//! Below the oldest served level, which is where a new cluster and the data of older releases begin, a majority is enough.
//! A member that runs an older release stops at the raise (`docs/internals/design/state-machine.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, FeatureLevel, InjectedBug, Principal};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::request::confirm_leader::is_quorum;
use crate::runtime;
use crate::state::inner::NodeInner;
use crate::types::{NodeId, Payload};

/// How often the leader polls members that were unreachable or too old.
const TICK: Duration = Duration::from_secs(1);
/// The basis of the time for which this may delay a new leader's first writes.
const ELECTION_WAIT: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The highest level that each member accepts, or `None` if it has not responded.
type Offers = BTreeMap<NodeId, Option<FeatureLevel>>;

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

/// Runs before a new leader accepts requests, so that its first writes use the highest possible feature level. Returns
/// `false` if it lost leadership below the oldest served level, in which case it must not serve as the leader.
pub async fn on_elected(node: &NodeInner) -> bool {
    while !node.shared.is_level_served() {
        if !node.raft.is_leader() || node.shared.stopping() {
            return false;
        }
        // Every log begins at level 1, so the level is known only once the entries of earlier terms are applied.
        if has_applied_own_term(node) && !node.shared.is_level_served() {
            raise_with_majority(node).await;
        }
        sleep(RETRY_INTERVAL).await;
    }

    let max_wait = node.timing.with_round_trips(ELECTION_WAIT, 2);
    let raised = async {
        // The first entry of a term may be refused for a moment.
        while matches!(raise(node, max_wait).await, RaiseOutcome::NotYet) {
            sleep(RETRY_INTERVAL).await;
        }
    };
    let _ = timeout(2 * max_wait, raised).await;
    true
}

/// Returns the highest feature level that this node accepts.
pub fn offered(node: &NodeInner) -> FeatureLevel {
    if node.holds_feature_level {
        node.shared.read().store.level().max(runtime::oldest_served_level())
    } else {
        runtime::newest_level()
    }
}

fn has_applied_own_term(node: &NodeInner) -> bool {
    let term = node.raft.metrics().borrow_watched().current_term;
    node.shared.read().position.is_some_and(|applied| applied.leader_id.term == term)
}

/// Raises the level to one that is served. If too few voters support that, an older one gets the leadership, so that
/// those keep serving.
async fn raise_with_majority(node: &NodeInner) {
    let max_wait = node.timing.with_round_trips(TICK, 2);
    let offers = collect_offers(node, max_wait).await.into_iter();
    let (current, older): (BTreeMap<_, _>, BTreeMap<_, _>) = offers
        .filter_map(|(member, level)| Some((member, level?)))
        .partition(|(_, level)| *level >= runtime::oldest_served_level());

    let membership = node.raft.metrics().borrow_watched().membership_config.clone();
    let is_majority = is_quorum(membership.get_joint_config(), &current.keys().copied().collect());
    if let Some(level) = current.into_values().min().filter(|_| is_majority) {
        let _ = timeout(max_wait, propose(node, level)).await;
    } else if let Some(voter) = membership.voter_ids().find(|voter| older.contains_key(voter)) {
        let _ = node.raft.trigger().transfer_leader(voter).await;
    }
}

enum RaiseOutcome {
    Done,
    /// This member supports no higher level, or is unreachable.
    WaitsFor(NodeId),
    /// The level can rise, but this attempt failed.
    NotYet,
}

/// Raises the level if all members support a higher one.
async fn raise(node: &NodeInner, max_wait: Duration) -> RaiseOutcome {
    let level = || node.shared.read().store.level();
    if level() >= runtime::newest_level() {
        return RaiseOutcome::Done;
    }

    let offers = collect_offers(node, max_wait).await;
    let counted =
        offers.iter().filter(|(_, offer)| offer.is_some() || !InjectedBug::LevelRaisedEarly.is_on());
    let lowest = counted.map(|(member, offer)| (*offer, *member)).min();
    let Some((common, behind)) = lowest else { return RaiseOutcome::NotYet };
    let Some(common) = common.filter(|common| *common > level()) else {
        return RaiseOutcome::WaitsFor(behind);
    };

    // A raise can change the default settings. A concurrent change would write the old ones back.
    let _settings = node.settings_lock.lock().await;
    // A member that has joined in the meantime may run any version.
    if members(node).iter().eq(offers.keys()) && propose(node, common).await {
        RaiseOutcome::Done
    } else {
        RaiseOutcome::NotYet
    }
}

/// Returns whether the entry was committed.
async fn propose(node: &NodeInner, level: FeatureLevel) -> bool {
    let action = Action::RaiseLevel(level);
    let command = Command { principal: Principal::cluster(), idempotency: None, guards: Vec::new(), action };
    let payload = Payload { time: node.shared.clock.stamp(), command: command.encode().into() };
    let is_committed = node.raft.client_write(payload).await.is_ok();
    if is_committed {
        tracing::info!(level = level.0, "raised the feature level");
    }
    is_committed
}

fn members(node: &NodeInner) -> BTreeSet<NodeId> {
    let membership = node.raft.metrics().borrow_watched().membership_config.clone();
    membership.membership().nodes().map(|(id, _)| *id).chain([node.id]).collect()
}

async fn collect_offers(node: &NodeInner, max_wait: Duration) -> Offers {
    let query = PeerRequest::Query(PeerQuery::FeatureLevel);
    let deadline = Instant::now() + max_wait;
    let offer_of = async |member| {
        if member == node.id {
            return (member, Some(offered(node)));
        }
        match node.call_peer(member, &query, deadline).await {
            Ok(PeerResponse::FeatureLevel(level)) => (member, Some(level)),
            _ => (member, None),
        }
    };
    join_all(members(node).into_iter().map(offer_of)).await.into_iter().collect()
}
