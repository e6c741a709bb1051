//! Makes a stalled leader give way to a follower that has shown that it would do better.
//!
//! The leader decides, because it can ask a majority for as long as its heartbeats keep it in place. An ordinary transfer
//! would wait until the successor has the whole log. So the leader stops sending instead, and asks the successor to campaign
//! with the log that it has. If that request is lost, the election timeout applies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::raft::TransferLeaderRequest;
use tokio::time::{Instant, sleep, timeout};

use super::campaign::{RESIGNATION_MEMORY, election_time};
use super::readings::TICK;
use super::rehearsal::{TRANSFER_TIME, bytes_to_beat};
use super::sample::Sample;
use super::stalls::find_successors;
use crate::messages::progress::{Rehearsal, RehearsalRequest};
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::state::availability::{Stall, Stalls};
use crate::state::inner::NodeInner;
use crate::transport::ConnectionClass;
use crate::types::{NodeId, Vote};

/// The pause between two rehearsals. It is longer by the time that their data takes at the following rate, so that they do
/// not fill links that are all slow.
const REHEARSAL_PAUSE: Duration = Duration::from_millis(500);
const REHEARSAL_BYTES_PER_SECOND: u32 = 16 << 10;
const MAX_REHEARSAL_PAUSE: Duration = Duration::from_mins(1);

/// Resigns whenever that helps, until the node stops.
pub async fn run(node: Arc<NodeInner>) {
    let mut changes = node.availability.stalls.subscribe();
    loop {
        let Some(stalls) = changes.wait_for(Option::is_some).await.ok().and_then(|it| *it) else { return };
        let bytes = bytes_to_beat(stalls.rate);
        consider(&node, bytes).await;
        let pause = Duration::from_secs(1) * bytes / REHEARSAL_BYTES_PER_SECOND;
        // A long pause must not delay the response to a later fault, in which the links carry less.
        let is_slower = |now: &Option<Stalls>| now.is_some_and(|now| bytes_to_beat(now.rate) <= bytes / 8);
        sleep(REHEARSAL_PAUSE).await;
        let _ = timeout(pause.min(MAX_REHEARSAL_PAUSE), changes.wait_for(is_slower)).await;
    }
}

async fn consider(node: &NodeInner, bytes: u32) -> Option<()> {
    let vote = node.wal.stamp().vote?;
    let rehearsals = ask_for_rehearsals(node, RehearsalRequest { term: vote.leader_id.term, bytes }).await;
    // If the responses were held up by an interruption, the stall has ended with it. The next sample shows that.
    sleep(TICK).await;
    let stalls = (*node.availability.stalls.borrow())?;
    let sample = Sample { peers: node.followers_reports(), ..node.sample(Duration::ZERO, 0) };
    let (cause, successors) = find_successors(&sample, stalls, &rehearsals)?;
    if sample.leads() && node.wal.stamp().vote == Some(vote) {
        resign(node, &sample, vote, cause, &successors).await;
    }
    Some(())
}

async fn ask_for_rehearsals(node: &NodeInner, request: RehearsalRequest) -> BTreeMap<NodeId, Rehearsal> {
    let request = &PeerRequest::Query(PeerQuery::Rehearse(request));
    let deadline = Instant::now() + 2 * TRANSFER_TIME + 2 * node.timing.election_timeout;
    let ask = |voter| async move {
        let response =
            node.peers.forward_on(voter, ConnectionClass::Control, deadline, |out| request.encode(out));
        match PeerResponse::decode(&response.await.ok()?)? {
            (PeerResponse::Rehearsal(rehearsal), _) => Some((voter, rehearsal?)),
            _ => None,
        }
    };
    let responsive = node.followers_reports().into_keys();
    join_all(responsive.map(ask)).await.into_iter().flatten().collect()
}

async fn resign(node: &NodeInner, sample: &Sample, vote: Vote, cause: Stall, successors: &[NodeId]) {
    tracing::warn!(term = vote.leader_id.term, "this node resigns as the leader, because {cause}");
    node.availability.record_resignation(cause);
    node.peers.mute(true);
    // Their logs no longer grow, and the longest one wins most easily.
    let log_end = |id: NodeId| async move {
        let report = timeout(node.timing.with_round_trips(TRANSFER_TIME, 1), node.ask_progress(id)).await;
        (report.ok().and_then(|it| it.ok()?).map(|it| it.log_end), id)
    };
    if let Some((_, successor)) = join_all(successors.iter().copied().map(log_end)).await.into_iter().max() {
        node.peers.request_campaign(&TransferLeaderRequest::new(vote, successor, None));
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
