//! Polls the voters' wall clocks, and adjusts log time to the time that a majority of them has reached.
//!
//! Older versions do not report their clocks, and are left out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coracle_store::{InjectedBug, Millis, Timestamp};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::messages::{PeerFailure, PeerQuery, PeerRequest, PeerResponse};
use crate::runtime::wall_clock;
use crate::state::inner::NodeInner;
use crate::state::log_clock::reached_by_majority;
use crate::types::{NodeId, StoredMembership};

/// How often the leader polls the clocks.
const TICK: Duration = Duration::from_secs(1);
/// How long a new leader waits before it polls again, if no majority responded.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// If the first majority of the clocks disagrees, a new leader waits this long for the remaining clocks.
const DISAGREEMENT_WAIT: Duration = Duration::from_millis(250);
/// A clock that differs from log time by more than this is logged.
const MAX_SKEW_MILLIS: u64 = 5_000;

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !node.shared.stopping() {
        tick.tick().await;
        node.shared.clock.account_for_suspend();
        if node.is_leader() {
            let membership = membership(&node);
            let clocks = poll_clocks(&node, &membership, false).await.unwrap_or_default();
            let before = std::mem::replace(&mut *node.clocks(), clocks.clone());
            log_skew_changes(&membership, &before, &clocks);
        } else {
            node.clocks().clear();
        }
    }
}

/// Runs before a new leader accepts requests, and waits until a majority has reported its clocks. This costs no
/// availability, because nothing could be committed without a majority.
pub async fn on_elected(node: &NodeInner) {
    node.shared.clock.begin_leading();
    while poll_clocks(node, &membership(node), true).await.is_none() {
        tokio::time::sleep(RETRY_INTERVAL).await;
        if !node.raft.is_leader() || node.shared.stopping() {
            return;
        }
    }
}

/// The time that a majority of the voters' wall clocks has reached; `None` if no majority answers. Unlike log time, it
/// does not depend on the entries before.
pub async fn wall_of_majority(node: &NodeInner) -> Option<Timestamp> {
    let clocks = poll_clocks(node, &membership(node), true).await?;
    let ahead = reached_by_majority(clocks.into_values().collect())?;
    Some(Timestamp(node.shared.clock.stamp().0.saturating_add_signed(ahead)))
}

fn membership(node: &NodeInner) -> Arc<StoredMembership> {
    node.raft.server_metrics().borrow_watched().membership_config.clone()
}

/// Polls all voters, or with `in_haste` only until a majority agrees, and adjusts log time. Returns how many
/// milliseconds each clock is ahead of log time, or `None` if no majority responded.
async fn poll_clocks(
    node: &NodeInner,
    membership: &StoredMembership,
    in_haste: bool,
) -> Option<BTreeMap<NodeId, i64>> {
    let deadline = Instant::now() + node.timing.with_round_trips(TICK, 4);
    let mut responses: FuturesUnordered<_> = membership
        .voter_ids()
        .filter(|voter| *voter == node.id || !InjectedBug::LeaderClockAlone.is_on())
        .map(|voter| async move { (voter, read_clock(node, voter, deadline).await) })
        .collect();
    let (mut silent, minority) = (responses.len(), responses.len().saturating_sub(1) / 2);
    let (mut walls, mut until) = (BTreeMap::new(), deadline);
    while let Ok(Some((voter, response))) = tokio::time::timeout_at(until, responses.next()).await {
        let Ok(wall) = response else { continue };
        silent -= 1;
        walls.extend(wall.map(|wall| (voter, (wall, Instant::now()))));
        if in_haste && silent <= minority {
            let wall_times = || walls.values().map(|(wall, _)| wall.0);
            if wall_times().max() <= wall_times().min().map(|earliest| earliest + MAX_SKEW_MILLIS) {
                break;
            }
            until = until.min(Instant::now() + node.timing.with_round_trips(DISAGREEMENT_WAIT, 1));
        }
    }
    if silent > minority {
        return None;
    }
    // Compare with log time only now, because an entry that was applied in the meantime may have advanced it.
    let ahead = |(voter, (wall, read)): (NodeId, (Timestamp, Instant))| {
        let since = Millis(u64::try_from(read.elapsed().as_millis()).unwrap_or_default());
        (voter, node.shared.clock.ahead(wall.after(since)))
    };
    let clocks: BTreeMap<_, _> = walls.into_iter().map(ahead).collect();
    // A majority of the responses need not be a majority of the voters, so count each silent voter as the earliest
    // clock.
    let unknown = clocks.values().min().into_iter().cycle().take(silent);
    if let Some(ahead) = reached_by_majority(clocks.values().chain(unknown).copied().collect()) {
        node.shared.clock.adjust(ahead);
    }
    Some(clocks)
}

/// Reads a voter's wall clock. Returns `Ok(None)` if the voter responds but does not support the query.
async fn read_clock(node: &NodeInner, voter: NodeId, deadline: Instant) -> Result<Option<Timestamp>, ()> {
    if voter == node.id {
        return Ok(Some(wall_clock()));
    }
    match node.call_peer(voter, &PeerRequest::Query(PeerQuery::WallClock), deadline).await {
        Ok(PeerResponse::WallClock(wall)) => Ok(Some(wall)),
        Ok(PeerResponse::Failed(PeerFailure::Unknown)) => Ok(None),
        _ => Err(()),
    }
}

/// Logs the clocks that have started or stopped differing from log time.
fn log_skew_changes(
    membership: &StoredMembership,
    before: &BTreeMap<NodeId, i64>,
    now: &BTreeMap<NodeId, i64>,
) {
    let off = |clocks: &BTreeMap<NodeId, i64>, id| {
        clocks.get(id).is_some_and(|ahead| ahead.unsigned_abs() > MAX_SKEW_MILLIS)
    };
    for (id, ahead) in now {
        let member = membership.get_node(id).map_or("?", |member| &member.name);
        let ahead_seconds = ahead / 1000;
        match (off(before, id), off(now, id)) {
            (false, true) => tracing::warn!(
                member,
                ahead_seconds,
                "a member's clock differs from log time by more than 5 seconds; log time slowly follows a majority of the clocks. Check that member's time synchronization"
            ),
            (true, false) => tracing::info!(member, "a member's clock agrees with log time again"),
            _ => {}
        }
    }
}
