//! Stops a cluster that a restore or recovery has replaced (`docs/internals/design/membership.md`).
//!
//! The successor is passive: it never dials the old members, and only responds when they dial it as a peer. An old
//! member that gets this response, or learns of it from another member, decides as follows:
//!
//! - If the operator declared the replacement, the member stops.
//! - Otherwise the successor may be a trial. The member stops only if its own cluster does not serve.
//!
//! Both decisions are durable. A starting node takes no part in consensus until it has tried each member once.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use crate::bootstrap::data_dir::with_advice;
use crate::errors::Unavailable;
use crate::maintenance::rejection::record_stop;
use crate::messages::gossip::Successor;
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::state::inner::NodeInner;
use crate::storage::data_dir::REPLACED;
use crate::storage::rejection::RejectionKind;

/// How long a member may take to respond to gossip when a node starts or stops.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a running cluster has to show that it is serving. This allows for several elections.
const SERVING_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Clears the node for consensus, then decides about each successor that it meets.
pub async fn run(node: Arc<NodeInner>) {
    let succession = &node.peer_tracker.succession;
    let has_leader = exchange_gossip(&node, true).await;
    if let Some(successor) = succession.found().filter(|found| found.is_declared || !has_leader) {
        return stop(&node, &successor).await;
    }
    succession.is_cleared.send_replace(true);

    let mut found = succession.found.subscribe();
    while node.check_running().is_ok() {
        let Some(successor) = found.wait_for(Option::is_some).await.ok().and_then(|it| it.clone()) else {
            return;
        };
        if successor.is_declared {
            return stop(&node, &successor).await;
        }
        match node.read_barrier(Instant::now() + node.timing.scale(SERVING_CHECK_TIMEOUT)).await {
            Ok(()) | Err(Unavailable::Behind) => succession.ignore(&successor).await,
            Err(Unavailable::NoLeader) if node.check_running().is_ok() => {
                return stop(&node, &successor).await;
            }
            Err(_) => sleep(GOSSIP_TIMEOUT).await,
        }
    }
}

/// Exchanges gossip with each member once. With `until_leader`, it stops as soon as a member reports a leader. Returns
/// whether any member has a leader.
async fn exchange_gossip(node: &NodeInner, until_leader: bool) -> bool {
    let request = &PeerRequest::Query(PeerQuery::Gossip(node.build_gossip()));
    let deadline = Instant::now() + node.timing.with_round_trips(GOSSIP_TIMEOUT, 8);
    let mut responses: FuturesUnordered<_> =
        node.peers.ids().into_iter().map(|peer| node.call_peer(peer, request, deadline)).collect();
    let mut has_leader = false;
    while let Some(response) = responses.next().await {
        if let Ok(PeerResponse::Gossip(gossip)) = response {
            has_leader |= gossip.has_leader;
            node.receive_gossip(gossip);
        }
        if has_leader && until_leader {
            break;
        }
    }
    has_leader
}

async fn stop(node: &NodeInner, successor: &Successor) {
    let succession = &node.peer_tracker.succession;
    succession.is_cleared.send_replace(false);
    node.shared.stop();
    if let Some(reason) = node.peer_tracker.cannot_bootstrap(&successor.member) {
        return node.shared.reject(RejectionKind::Conflicting, reason);
    }

    let cause = format!(
        "this cluster was replaced: {} now belongs to cluster {:032x}, which `coracle recover` or `coracle snapshot restore` created from this cluster's data",
        successor.member,
        successor.cluster()
    );

    // The others may not reach the successor, and may be a majority without this node.
    let leave = async {
        exchange_gossip(node, false).await;
        node.disconnect();
    };
    let text = format!("{cause}\n");
    tokio::join!(record_stop(&succession.data, REPLACED, &text), leave);
    node.shared.fail(&with_advice(&cause, &succession.data));
}
