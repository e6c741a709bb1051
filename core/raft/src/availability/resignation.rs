//! Makes a stalled leader give way to a follower that has shown that it would do better.
//!
//! The leader decides, because it can ask a majority for as long as its heartbeats keep it in place. An ordinary transfer
//! would wait until the successor has the whole log. So the leader stops sending instead, and tells the possible successors
//! (see `takeover`). If those messages are lost, the election timeout applies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use openraft::vote::RaftLeaderId;
use tokio::time::{Instant, sleep, timeout};

use super::campaign::{RESIGNATION_MEMORY, election_time};
use super::readings::TICK;
use super::rehearsal::{TRANSFER_TIME, bytes_to_beat};
use super::sample::Sample;
use super::stalls::find_successors;
use crate::messages::progress::{Rehearsal, RehearsalRequest, Resignation};
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::state::availability::{Stall, Stalls};
use crate::state::inner::NodeInner;
use crate::transport::ConnectionClass;
use crate::types::NodeId;

/// On average, rehearsals send at most this much to each voter, so that they do not fill links that are all slow.
const REHEARSAL_BYTES_PER_SECOND: u32 = 16 << 10;
const MIN_REHEARSAL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_REHEARSAL_INTERVAL: Duration = Duration::from_mins(1);
/// For how long after its request a rehearsal counts. On a congested link, stalls come and go, and results arrive late.
const REHEARSAL_LIFETIME: Duration = Duration::from_secs(4);

/// One request for rehearsals, to all followers that respond.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Round {
    request: RehearsalRequest,
    began: Instant,
    /// The purged index at that time. A later one would make the logs in the results look too short.
    purged: u64,
}

impl Round {
    fn new(node: &NodeInner, term: u64, stalls: Stalls) -> Self {
        let request = RehearsalRequest { term, bytes: bytes_to_beat(stalls.rate) };
        Self { request, began: Instant::now(), purged: node.wal.stamp().purged.map_or(0, |id| id.index) }
    }

    fn is_next_due(&self, stalls: Stalls) -> bool {
        // A long interval must not delay the response to a later fault, in which the links carry less.
        let is_slower = bytes_to_beat(stalls.rate) <= self.request.bytes / 8;
        let interval = Duration::from_secs(1) * self.request.bytes / REHEARSAL_BYTES_PER_SECOND;
        is_slower || self.began.elapsed() >= interval.clamp(MIN_REHEARSAL_INTERVAL, MAX_REHEARSAL_INTERVAL)
    }

    /// The results say nothing about a leader whose links have turned out to carry much more.
    fn applies_to(&self, node: &NodeInner, stalls: Stalls) -> bool {
        own_term(node) == Some(self.request.term)
            && self.began.elapsed() < node.timing.scale(REHEARSAL_LIFETIME)
            && bytes_to_beat(stalls.rate) <= 3 * self.request.bytes
    }
}

/// Returns the term of this node's latest vote, if it was elected in it. While its disk hangs, a former leader still counts
/// itself as the leader after it has accepted a successor. It must not resign in that successor's name.
pub(super) fn own_term(node: &NodeInner) -> Option<u64> {
    let vote = node.wal.stamp().vote?;
    (vote.committed && *vote.leader_id.node_id() == node.id).then_some(vote.leader_id.term)
}

/// Asks for rehearsals while this leader is stalled, and resigns whenever that helps, until the node stops.
pub async fn run(node: Arc<NodeInner>) {
    let mut changes = node.availability.stalls.subscribe();
    let mut pending = FuturesUnordered::new();
    let mut newest: Option<Round> = None;
    // The newest round that has any results, and those results.
    let mut answered: Option<Round> = None;
    let mut rehearsals = BTreeMap::new();

    loop {
        let Some(stalls) = changes.wait_for(Option::is_some).await.ok().and_then(|it| *it) else { return };

        while let Some(Some(response)) = pending.next().now_or_never() {
            let Some((voter, rehearsal)) = response else { continue };
            if std::mem::replace(&mut answered, newest) != newest {
                rehearsals.clear();
            }
            rehearsals.insert(voter, rehearsal);
        }

        if pending.is_empty()
            && newest.is_none_or(|round| round.is_next_due(stalls))
            && let Some(term) = own_term(&node)
        {
            let request = newest.insert(Round::new(&node, term, stalls)).request;
            let responsive = node.followers_reports().into_keys();
            pending.extend(responsive.map(|voter| ask_for_rehearsal(&node, voter, request)));
        }

        // If the responses were held up by an interruption, the stall has ended with it. The next sample shows that.
        sleep(TICK).await;
        if let Some(round) = answered {
            consider(&node, round, &rehearsals).await;
        }
    }
}

/// Resigns if these results and the current stalls justify it.
async fn consider(node: &NodeInner, round: Round, rehearsals: &BTreeMap<NodeId, Rehearsal>) -> Option<()> {
    let stalls = node.availability.stalls.borrow().filter(|it| round.applies_to(node, *it))?;
    let sample =
        Sample { peers: node.followers_reports(), purged: round.purged, ..node.sample(Duration::ZERO, 0) };
    tracing::debug!(?stalls, ?rehearsals, "considering whether to resign");
    let (cause, successors) = find_successors(&sample, stalls, rehearsals).filter(|_| sample.leads())?;
    resign(node, &sample, round.request.term, cause, successors).await;
    Some(())
}

/// Sends the request at once, before the future is polled.
fn ask_for_rehearsal(
    node: &NodeInner,
    voter: NodeId,
    request: RehearsalRequest,
) -> impl Future<Output = Option<(NodeId, Rehearsal)>> + use<> {
    let request = PeerRequest::Query(PeerQuery::Rehearse(request));
    let deadline = Instant::now() + 2 * TRANSFER_TIME + 3 * node.timing.election_timeout;
    let response =
        node.peers.forward_on(voter, ConnectionClass::Control, deadline, |out| request.encode(out));
    response.map(move |response| match PeerResponse::decode(&response.ok()?)? {
        (PeerResponse::Rehearsal(rehearsal), _) => Some((voter, rehearsal?)),
        _ => None,
    })
}

async fn resign(node: &NodeInner, sample: &Sample, term: u64, cause: Stall, successors: Vec<NodeId>) {
    tracing::warn!(term, "this node resigns as the leader, because {cause}");
    node.availability.record_resignation(cause);
    node.peers.mute(true);

    let notice =
        PeerRequest::Query(PeerQuery::Resigned(Resignation { term, successors: successors.clone() }));
    let deadline = Instant::now() + node.timing.leader_silence();
    for successor in successors {
        drop(node.peers.forward_on(successor, ConnectionClass::Control, deadline, |out| notice.encode(out)));
    }

    let delay = sample.majority_delay();
    let election = node.timing.leader_silence() + election_time(node.timing, delay);
    let mut leader = node.shared.leader_changes();
    let is_replaced = timeout(election, leader.wait_for(|leader| *leader != Some(node.id))).await.is_ok();

    // A leader that cannot be called learns of its successor from the response to its next heartbeat.
    node.peers.mute(false);
    if !is_replaced {
        sleep(node.timing.scale(RESIGNATION_MEMORY)).await;
    }
}

#[cfg(test)]
mod tests;
