//! Cluster membership: lists the members, adds, promotes and removes them, and keeps their addresses up to date.

pub mod addresses;
mod change;
mod event_log;
pub mod failover;
pub mod gossip;
pub mod hints;
pub mod no_leader;
mod promotion;
pub mod rejoin;
mod replacement;
mod reserved;
pub(crate) mod round_trip;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::errors::{MemberError, Unavailable};
use crate::messages::{PeerQuery, PeerResponse};
use crate::state::inner::NodeInner;
use crate::status::{MemberStatus, PendingMemberChange};
use crate::types::NodeId;
pub use change::{MAX_LAG_ENTRIES, finish_joint_consensus};
pub use promotion::request_promotion as ask_for_a_vote;

/// A peer that has acknowledged nothing for this long is reported as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);

impl NodeInner {
    /// Asks the leader to change the membership.
    pub async fn change_members(
        self: &Arc<Self>,
        query: PeerQuery,
        deadline: Instant,
    ) -> Result<NodeId, MemberError> {
        let removed = match query {
            PeerQuery::Remove(id) if self.members().iter().any(|member| member.id == id) => Some(id),
            _ => None,
        };
        match self.query_leader(query, deadline).await {
            Ok(PeerResponse::Member(id)) => Ok(id),
            // The removal was retried after a leader change, and the first attempt had succeeded.
            Ok(PeerResponse::MemberRejected(rejection))
                if removed.is_some_and(|id| MemberError::Unknown(id) == rejection.clone().into()) =>
            {
                Ok(removed.unwrap_or_default())
            }
            Ok(PeerResponse::MemberRejected(rejection)) => Err(rejection.into()),
            Ok(_) => Err(MemberError::Unavailable(Unavailable::Lost)),
            Err(cause) => Err(MemberError::Unavailable(cause)),
        }
    }

    /// Returns the members as seen by this node.
    #[must_use]
    pub fn members(&self) -> Vec<MemberStatus> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let change = |id: &NodeId| match membership.get_joint_config().as_slice() {
            [old, new] if old.contains(id) && !new.contains(id) => Some(PendingMemberChange::Removal),
            [old, new] if !old.contains(id) && new.contains(id) => Some(PendingMemberChange::Promotion),
            _ => None,
        };

        let matched: BTreeMap<NodeId, Option<u64>> = metrics
            .replication
            .iter()
            .flatten()
            .map(|(id, log)| (*id, log.as_ref().map(|log| log.index)))
            .collect();
        let recently_seen: BTreeMap<NodeId, bool> = metrics
            .heartbeat
            .iter()
            .flatten()
            .map(|(id, at)| {
                (*id, at.as_ref().is_some_and(|at| at.elapsed() < self.timing.scale(UNREACHABLE_AFTER)))
            })
            .collect();

        membership
            .nodes()
            .map(|(id, member)| MemberStatus {
                id: *id,
                member: member.clone(),
                voter: voters.contains(id),
                leader: metrics.current_leader == Some(*id),
                matched: if *id == self.id {
                    metrics.last_log_index
                } else {
                    matched.get(id).copied().flatten()
                },
                change: change(id),
                reachable: if *id == self.id {
                    Some(true)
                } else {
                    recently_seen.get(id).copied().or_else(|| self.peers.reachable(*id))
                },
            })
            .collect()
    }
}

/// Returns whether a peer address (`host:port`) is `localhost` or a loopback IP address.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::is_loopback;

    #[test]
    fn loopback_addresses_are_recognized() {
        for address in ["127.0.0.1:7071", "127.0.0.9:1", "localhost:7071", "[::1]:7071"] {
            assert!(is_loopback(address), "{address}");
        }
        for address in ["10.0.0.1:7071", "n1:7071", "[fd00::1]:7071", "0.0.0.0:7071"] {
            assert!(!is_loopback(address), "{address}");
        }
    }
}
