//! Polls the voters' wall clocks, and keeps calendar time with a majority of them (`docs/internals/design/time.md`).
//!
//! Log time absorbs drift and the downtime of the whole cluster. Any other difference means that the clocks were set,
//! and is committed as a correction, which moves no timer.
//!

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, InjectedBug, Millis, Principal, Timestamp};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::runtime::wall_clock;
use crate::state::inner::NodeInner;
use crate::state::log_clock::reached_by_majority;
use crate::types::{NodeId, Payload, StoredMembership};

/// How often the leader polls the clocks.
const TICK: Duration = Duration::from_secs(1);
/// How long a new leader waits before it polls again, if no majority responded.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// If the first majority of the clocks disagrees, a new leader waits this long for the remaining clocks.
const DISAGREEMENT_WAIT: Duration = Duration::from_millis(250);
/// How often a node that has just started asks for the log time.
const LEARN_INTERVAL: Duration = Duration::from_millis(100);
/// A clock that differs from calendar time by more than this is reported.
const MAX_SKEW_MILLIS: u64 = 5_000;
/// A greater difference between calendar time and most clocks is not drift.
const MAX_DRIFT_MILLIS: i64 = 1_000;
/// The number of polls for which most clocks must stay ahead. A due time that has fired cannot be taken back.
const POLLS_BEFORE_ADVANCING: u32 = 5;

/// The result of one poll. All differences are in milliseconds.
struct Poll {
    /// By how much calendar time is ahead of log time.
    offset: i64,
    /// By how much each clock is ahead of calendar time.
    clocks: BTreeMap<NodeId, i64>,
    /// A majority of the clocks is at least this much ahead.
    ahead: i64,
    /// A majority of the clocks has been set back by at least this much.
    behind: Option<i64>,
}

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut polls_ahead = 0_u32;

    while !node.shared.stopping() {
        tick.tick().await;
        node.shared.clock.account_for_suspend();

        let membership = membership(&node);
        let poll = if node.is_leader() { poll_clocks(&node, &membership, false).await } else { None };
        let Some(poll) = poll else {
            polls_ahead = 0;
            node.clocks().clear();
            continue;
        };

        polls_ahead = if poll.ahead > MAX_DRIFT_MILLIS { polls_ahead.saturating_add(1) } else { 0 };
        let before = std::mem::replace(&mut *node.clocks(), poll.clocks.clone());
        log_skew_changes(&membership, &before, &poll.clocks);
        follow(&node, &poll, polls_ahead >= POLLS_BEFORE_ADVANCING).await;
    }
}

/// Sets the log clock of a node that has just started. As the next leader, it then cannot mistake clocks that were set
/// forward for a downtime.
pub async fn learn_log_time(node: Arc<NodeInner>) {
    let query = PeerRequest::Query(PeerQuery::LogTime);
    while !node.shared.stopping() && !node.shared.clock.is_set() {
        if let Some(leader) = node.leader().filter(|leader| *leader != node.id && can_correct(&node))
            && let Ok(PeerResponse::WallClock(now)) = node.call_peer(leader, &query, deadline(&node)).await
        {
            node.shared.clock.set(now);
        }
        tokio::time::sleep(LEARN_INTERVAL).await;
    }
}

/// A node can be elected before it has learned the log time. Any member that has kept running knows it.
async fn learn_log_time_from_peers(node: &NodeInner) {
    let query = PeerRequest::Query(PeerQuery::LogTime);
    let deadline = Instant::now() + node.timing.with_round_trips(DISAGREEMENT_WAIT, 2);
    let peers = node.peers.ids().into_iter().filter(|_| can_correct(node));
    let mut responses: FuturesUnordered<_> =
        peers.map(|peer| node.call_peer(peer, &query, deadline)).collect();
    while let Some(response) = responses.next().await {
        if let Ok(PeerResponse::WallClock(now)) = response {
            return node.shared.clock.set(now);
        }
    }
}

/// Runs before a new leader accepts requests, and waits until a majority has reported its clocks. This costs no
/// availability, because nothing could be committed without a majority.
pub async fn on_elected(node: &NodeInner) {
    node.shared.clock.begin_leading();
    if !node.shared.clock.is_set() {
        // The length of the downtime depends on the corrections that are not applied yet.
        let last = node.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let _ = node.shared.index.wait(last, deadline(node)).await;
        learn_log_time_from_peers(node).await;
    }
    loop {
        if let Some(poll) = poll_clocks(node, &membership(node), true).await {
            return follow(node, &poll, false).await;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        if !node.raft.is_leader() || node.shared.stopping() {
            return;
        }
    }
}

/// Adjusts log time, or corrects calendar time, after a poll.
async fn follow(node: &NodeInner, poll: &Poll, may_advance: bool) {
    let clock = &node.shared.clock;
    let can_correct = can_correct(node);
    // What looks like a downtime may be the end of slow clocks. In doubt, timers run late instead of early.
    let is_running = clock.is_set();
    let most = if is_running { i64::MAX } else { poll.offset.saturating_neg().max(0) };
    let set_forward = if can_correct && poll.ahead > MAX_DRIFT_MILLIS { poll.ahead.min(most) } else { 0 };
    clock.adjust(poll.ahead - set_forward);

    let by = match poll.behind {
        Some(behind) if can_correct && !InjectedBug::ClocksOnlyGoForward.is_on() => -behind,
        _ if set_forward > 0 && (may_advance || !is_running) => set_forward,
        _ => return,
    };

    let action = Action::CorrectClocks(poll.offset.saturating_add(by));
    let command = Command { principal: Principal::cluster(), idempotency: None, guards: Vec::new(), action };
    let payload = Payload { time: clock.stamp(), command: command.encode().into() };
    if let Ok(Ok(_)) = tokio::time::timeout_at(deadline(node), node.raft.client_write(payload)).await {
        tracing::warn!(by_seconds = by / 1000, "calendar time was corrected to follow most clocks");
    }
}

/// Whether the log accepts corrections. This is also needed before the level has risen to one that is served.
fn can_correct(node: &NodeInner) -> bool {
    !node.shared.is_epoch_pending() && node.shared.read().store.level().corrects_clocks()
}

fn deadline(node: &NodeInner) -> Instant {
    Instant::now() + node.timing.with_round_trips(TICK, 4)
}

/// Returns whether a clock that is this many milliseconds ahead of calendar time needs attention.
pub fn is_off(ahead: i64) -> bool {
    ahead.unsigned_abs() > MAX_SKEW_MILLIS
}

/// The time that a majority of the voters' wall clocks has reached; `None` if no majority answers. Unlike log time, it
/// does not depend on the entries before.
pub async fn wall_of_majority(node: &NodeInner) -> Option<Timestamp> {
    let Poll { offset, clocks, .. } = poll_clocks(node, &membership(node), true).await?;
    let ahead = reached_by_majority(clocks.into_values().collect())?;
    Some(Timestamp(node.shared.clock.stamp().0.saturating_add_signed(offset.saturating_add(ahead))))
}

fn membership(node: &NodeInner) -> Arc<StoredMembership> {
    node.raft.server_metrics().borrow_watched().membership_config.clone()
}

/// Polls all voters, or with `in_haste` only until a majority agrees. Returns `None` if no majority responded.
async fn poll_clocks(node: &NodeInner, membership: &StoredMembership, in_haste: bool) -> Option<Poll> {
    let began = Instant::now();
    let deadline = deadline(node);
    let mut responses: FuturesUnordered<_> = membership
        .voter_ids()
        .filter(|voter| *voter == node.id || !InjectedBug::LeaderClockAlone.is_on())
        .map(|voter| async move { (voter, read_clock(node, voter, deadline).await) })
        .collect();

    let mut silent = responses.len();
    let minority = responses.len().saturating_sub(1) / 2;
    let mut walls = BTreeMap::new();
    let mut until = deadline;
    while let Ok(Some((voter, response))) = tokio::time::timeout_at(until, responses.next()).await {
        let Some(wall) = response else { continue };
        silent -= 1;
        walls.insert(voter, (wall, Instant::now()));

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
    let offset = node.shared.calendar.borrow().offset();
    let ahead = |(voter, (wall, read)): (NodeId, (Timestamp, Instant))| {
        let since = Millis(u64::try_from(read.elapsed().as_millis()).unwrap_or_default());
        (voter, node.shared.clock.ahead(wall.after(since)).saturating_sub(offset))
    };
    let clocks: BTreeMap<_, _> = walls.into_iter().map(ahead).collect();

    // A majority of the responses need not be a majority of the voters, so count each silent voter as the clock that
    // is the least far in that direction.
    let of_majority = |direction: i64| {
        let known = clocks.values().map(move |ahead| ahead.saturating_mul(direction));
        let unknown = known.clone().min().into_iter().cycle().take(silent);
        reached_by_majority(known.chain(unknown).collect()).unwrap_or(0)
    };

    // A slow response makes a clock seem behind.
    let delay = i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX);
    let behind = Some(of_majority(-1)).filter(|behind| behind.saturating_sub(delay) > MAX_DRIFT_MILLIS);
    Some(Poll { offset, ahead: of_majority(1), behind, clocks })
}

/// Reads a voter's wall clock. Returns `None` if the voter does not respond.
async fn read_clock(node: &NodeInner, voter: NodeId, deadline: Instant) -> Option<Timestamp> {
    if voter == node.id {
        return Some(wall_clock());
    }
    match node.call_peer(voter, &PeerRequest::Query(PeerQuery::WallClock), deadline).await {
        Ok(PeerResponse::WallClock(wall)) => Some(wall),
        _ => None,
    }
}

/// Logs the clocks that have started or stopped differing from calendar time.
fn log_skew_changes(
    membership: &StoredMembership,
    before: &BTreeMap<NodeId, i64>,
    now: &BTreeMap<NodeId, i64>,
) {
    let off = |clocks: &BTreeMap<NodeId, i64>, id| clocks.get(id).is_some_and(|ahead| is_off(*ahead));

    for (id, ahead) in now {
        let member = membership.get_node(id).map_or("?", |member| &member.name);
        let ahead_seconds = ahead / 1000;
        match (off(before, id), off(now, id)) {
            (false, true) => tracing::warn!(
                member,
                ahead_seconds,
                "a member's clock differs from the cluster's time by more than 5 seconds; the cluster follows a majority of the clocks. Check that member's time synchronization"
            ),
            (true, false) => tracing::info!(member, "a member's clock agrees with the cluster's time again"),
            _ => {}
        }
    }
}
