//! The gossip that members exchange once a second: their address notices, the log index that each has acknowledged,
//! and the keys that identify the origin of their history. A member's consensus messages are accepted only after its
//! gossip has shown that it shares this node's history.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use crate::messages::gossip::Gossip;
use crate::messages::notice::AddressNotice;
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::state::inner::NodeInner;
use crate::state::peer_tracker::BOOTSTRAPPED_AGAIN;
use crate::storage::rejection::RejectionKind;
use crate::types::{MAX_INITIAL_MEMBERS, NodeId, PublicKey};

const TICK: Duration = Duration::from_secs(1);
/// The gossip interval while some member has not responded yet, because consensus waits for that.
const FAST_INTERVAL: Duration = Duration::from_millis(50);
/// Every live member that can reach this node gossips with it within this time.
const UNREACHED_TIMEOUT: Duration = Duration::from_millis(2500);

impl NodeInner {
    /// Processes a peer's gossip and returns this node's.
    pub fn exchange_gossip(&self, gossip: Gossip) -> Gossip {
        if gossip.reached_at.is_none() && gossip.hints.iter().flatten().any(|(id, _)| *id == self.id) {
            // The sender is connected, but this node's host name no longer leads here.
            self.notices.found().remove(&gossip.from);
        }
        self.receive_gossip(gossip);
        self.build_gossip()
    }

    pub fn receive_gossip(&self, gossip: Gossip) {
        let known = self.initial_member_keys();
        let differs =
            |theirs: &(NodeId, PublicKey)| known.iter().any(|ours| ours.0 == theirs.0 && ours.1 != theirs.1);
        if gossip.initial_member_keys.iter().any(differs) {
            // The two nodes have different histories. The one that has a majority continues.
            if gossip.has_leader && self.leader().is_none() {
                self.shared.reject(RejectionKind::Conflicting, BOOTSTRAPPED_AGAIN.to_owned());
            }
            return;
        }

        if let Some(successor) = gossip.successor {
            self.peer_tracker.on_gossiped_successor(successor);
        }
        self.peer_tracker.mark_verified(gossip.from);
        if let Some(at) = gossip.reached_at {
            self.notices.record_reached_at(gossip.from, at);
        }
        self.add_hints(gossip.hints.unwrap_or_default());
        for (id, index) in gossip.acknowledged {
            self.peer_tracker.acknowledged(id, index);
        }

        let membership = self.shared.read().membership.clone();
        for notice in gossip.notices.into_iter().filter(|notice| notice.id != self.id) {
            let known = membership.membership().get_node(&notice.id);
            if known.is_some_and(|member| {
                notice.updated_member(member).is_some() && notice.is_signed_by(member, self.cluster)
            }) {
                self.peers.add_address(notice.id, &notice.peer);
                self.notices.insert(notice);
            }
        }
    }

    fn initial_member_keys(&self) -> Vec<(NodeId, PublicKey)> {
        let membership = self.shared.read().membership.clone();
        let initial_members = membership.membership().nodes().filter(|(id, _)| **id <= MAX_INITIAL_MEMBERS);
        initial_members.filter_map(|(id, member)| Some((*id, member.key?))).collect()
    }

    /// Builds this node's gossip. It includes other members' notices only if the membership does not have them yet.
    pub fn build_gossip(&self) -> Gossip {
        let membership = self.shared.read().membership.clone();
        // An initial member that has only its self-written first entry may have lost its disk.
        let is_member =
            self.id > MAX_INITIAL_MEMBERS || self.wal.stamp().last.is_some_and(|last| last.index > 0);

        let is_news = |notice: &&AddressNotice| {
            let known = membership.membership().get_node(&notice.id);
            // Always send this node's own notice, because its copy of the membership may be outdated or empty.
            if notice.id == self.id {
                is_member
            } else {
                known.is_some_and(|member| notice.updated_member(member).is_some())
            }
        };
        let notices = self.notices.lock().values().filter(is_news).cloned().collect();

        Gossip {
            notices,
            acknowledged: self.peer_tracker.all_acknowledged(),
            initial_member_keys: self.initial_member_keys(),
            has_leader: self.leader().is_some(),
            from: self.id,
            reached_at: None,
            successor: self.peer_tracker.succession.found(),
            hints: Some(self.current_hints()),
        }
    }
}

/// Exchanges gossip with all members until the node stops.
pub async fn run(node: Arc<NodeInner>) {
    let unfound = node.timing.with_round_trips(UNREACHED_TIMEOUT, 8);
    let mut unreached_since = None;
    let mut leader_changes = node.shared.leader_changes();

    while !node.shared.stopping() {
        node.reannounce_client_url();
        let gossip = node.build_gossip();
        let peers = forget_removed_peers(&node);
        let unconnected: Vec<_> =
            peers.iter().filter(|peer| node.peers.connected_address(**peer).is_none()).collect();

        let answered = exchange_with(&node, &peers, &gossip).await;
        if !answered || node.is_reached_at_announced_address() {
            unreached_since = None;
        } else if unreached_since.get_or_insert_with(Instant::now).elapsed() > unfound {
            node.announce_observed_address();
            unreached_since = None;
        }

        if node.is_leader() {
            node.commit_notices().await;
        }

        let knows_all = peers.iter().all(|peer| node.peer_tracker.is_verified(*peer));
        // A member that was first reached in this round has not yet learned at which address.
        let has_told_all = unconnected.iter().all(|peer| node.peers.connected_address(**peer).is_none());
        let is_rejoining = node.leader().is_some() && node.why_not_rejoined().is_some();
        sleep(FAST_INTERVAL).await;
        if knows_all && has_told_all && !is_rejoining {
            tokio::select! {
                biased;
                () = node.notices.changed.notified() => {}
                _ = leader_changes.changed() => {}
                () = sleep(TICK.saturating_sub(FAST_INTERVAL)) => {}
            }
        }
    }
}

/// Removes the members that have left the cluster from the transport, and returns the other peers.
fn forget_removed_peers(node: &NodeInner) -> Vec<NodeId> {
    // The identity file lists the members at the time it was created, and some may have been removed since.
    let (gone, peers): (Vec<_>, Vec<_>) =
        node.peers.ids().into_iter().partition(|peer| node.peer_tracker.is_removed(*peer));
    for peer in gone {
        node.peers.remove_member(peer);
    }
    peers
}

/// Sends `gossip` to all `peers` and processes their responses. Returns whether any responded with its own gossip.
async fn exchange_with(node: &NodeInner, peers: &[NodeId], gossip: &Gossip) -> bool {
    let query = |peer| {
        let gossip = Gossip { reached_at: node.peers.working_address(peer), ..gossip.clone() };
        async move {
            let request = PeerRequest::Query(PeerQuery::Gossip(gossip));
            let deadline = Instant::now() + node.timing.with_round_trips(TICK, 4);
            (peer, node.call_peer(peer, &request, deadline).await)
        }
    };
    let mut queries: FuturesUnordered<_> = peers.iter().copied().map(query).collect();

    let mut answered = false;
    while let Some((peer, response)) = queries.next().await {
        if let Ok(PeerResponse::Gossip(gossip)) = response {
            node.shared.baseline.record_response(peer);
            node.receive_gossip(gossip);
            answered = true;
        }
    }
    answered
}
