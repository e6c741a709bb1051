//! The wall clocks of the voters: log time follows what a majority of them has reached.
//!
//! An older build does not say what its clock shows, and is left out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Flaw, Millis, Timestamp};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::clock::reached_by_majority;
use crate::forward::{Answer, Ask, Failure, Request};
use crate::inner::Inner;
use crate::types::{NodeId, StoredMembership};
use crate::world::wall;

/// How often the leader looks at the clocks.
const TICK: Duration = Duration::from_secs(1);
/// A new leader that got no answer asks again after this.
const PAUSE: Duration = Duration::from_millis(20);
/// If the first majority of the clocks disagrees, a new leader waits so long for the others to decide.
const IN_DOUBT: Duration = Duration::from_millis(250);
/// A clock that is so many milliseconds off is told of.
const APART: u64 = 5_000;

pub async fn run(node: Arc<Inner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !node.shared.stopping() {
        tick.tick().await;
        node.shared.clock.wake();
        if node.leads() {
            let membership = membership(&node);
            let clocks = look(&node, &membership, false).await.unwrap_or_default();
            let before = std::mem::replace(&mut *node.clocks(), clocks.clone());
            tell(&membership, &before, &clocks);
        } else {
            node.clocks().clear();
        }
    }
}

/// A node has begun to lead, and nobody knows yet. Nothing is written before a majority has said what time it is; without
/// one nothing could be.
pub async fn first(node: &Inner) {
    node.shared.clock.begin();
    while look(node, &membership(node), true).await.is_none() {
        tokio::time::sleep(PAUSE).await;
        if !node.raft.is_leader() || node.shared.stopping() {
            return;
        }
    }
}

/// The time that a majority of the voters' wall clocks has reached; `None` if no majority answers. Unlike log time, it does
/// not depend on the entries before.
pub async fn wall_of_majority(node: &Inner) -> Option<Timestamp> {
    let clocks = look(node, &membership(node), true).await?;
    let ahead = reached_by_majority(clocks.into_values().collect())?;
    Some(Timestamp(node.shared.clock.stamp().0.saturating_add_signed(ahead)))
}

fn membership(node: &Inner) -> Arc<StoredMembership> {
    node.raft.server_metrics().borrow_watched().membership_config.clone()
}

/// Ask all voters, or `in_haste` only until a majority agrees, and follow them. How far each clock is ahead of log
/// time; `None` if no majority has answered.
async fn look(node: &Inner, membership: &StoredMembership, in_haste: bool) -> Option<BTreeMap<NodeId, i64>> {
    let deadline = Instant::now() + node.timing.with_round_trips(TICK, 4);
    let mut answers: FuturesUnordered<_> = membership
        .voter_ids()
        .filter(|voter| *voter == node.id || !Flaw::LeaderClockAlone.is_on())
        .map(|voter| async move { (voter, ask(node, voter, deadline).await) })
        .collect();
    let (mut silent, minority) = (answers.len(), answers.len().saturating_sub(1) / 2);
    let (mut walls, mut until) = (BTreeMap::new(), deadline);
    while let Ok(Some((voter, answer))) = tokio::time::timeout_at(until, answers.next()).await {
        let Ok(wall) = answer else { continue };
        silent -= 1;
        walls.extend(wall.map(|wall| (voter, (wall, Instant::now()))));
        if in_haste && silent <= minority {
            let shown = || walls.values().map(|(wall, _)| wall.0);
            if shown().max() <= shown().min().map(|earliest| earliest + APART) {
                break;
            }
            until = until.min(Instant::now() + node.timing.with_round_trips(IN_DOUBT, 1));
        }
    }
    if silent > minority {
        return None;
    }
    // Only now: an entry that was applied meanwhile may have moved log time.
    let ahead = |(voter, (wall, read)): (NodeId, (Timestamp, Instant))| {
        let since = Millis(u64::try_from(read.elapsed().as_millis()).unwrap_or_default());
        (voter, node.shared.clock.ahead(wall.after(since)))
    };
    let clocks: BTreeMap<_, _> = walls.into_iter().map(ahead).collect();
    // A majority of the answers is not one of the voters, so each that is silent counts as the earliest.
    let unknown = clocks.values().min().into_iter().cycle().take(silent);
    if let Some(ahead) = reached_by_majority(clocks.values().chain(unknown).copied().collect()) {
        node.shared.clock.follow(ahead);
    }
    Some(clocks)
}

/// What a voter's clock shows; `Ok(None)` if it is there and does not say.
async fn ask(node: &Inner, voter: NodeId, deadline: Instant) -> Result<Option<Timestamp>, ()> {
    if voter == node.id {
        return Ok(Some(wall()));
    }
    match node.ask(voter, &Request::Ask(Ask::Clock), deadline).await {
        Ok(Answer::Clock(wall)) => Ok(Some(wall)),
        Ok(Answer::Failed(Failure::Unknown)) => Ok(None),
        _ => Err(()),
    }
}

/// Say which clocks have come to be off, and which are no longer.
fn tell(membership: &StoredMembership, before: &BTreeMap<NodeId, i64>, now: &BTreeMap<NodeId, i64>) {
    let off =
        |clocks: &BTreeMap<NodeId, i64>, id| clocks.get(id).is_some_and(|ahead| ahead.unsigned_abs() > APART);
    for (id, ahead) in now {
        let member = membership.get_node(id).map_or("?", |member| &member.name);
        let ahead_seconds = ahead / 1000;
        match (off(before, id), off(now, id)) {
            (false, true) => tracing::warn!(
                member,
                ahead_seconds,
                "the clock of a member and log time are apart; log time follows a majority of the clocks, slowly"
            ),
            (true, false) => tracing::info!(member, "the clock of a member and log time agree again"),
            _ => {}
        }
    }
}
