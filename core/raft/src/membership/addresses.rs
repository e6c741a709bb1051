//! Announces this node's addresses, tracks those of the other members, and records changes in the membership.
//!
//! A member whose address has changed announces it to the members that it can still reach. They dial the new address
//! from then on, and the leader writes it to the membership.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::time::{Instant, timeout_at};

use super::is_loopback;
use crate::bootstrap::data_dir;
use crate::errors::StartError;
use crate::messages::notice::AddressNotice;
use crate::options::Options;
use crate::state::inner::NodeInner;
use crate::state::raft_state;
use crate::storage::identity::NodeIdentity;
use crate::types::{Member, Membership, NodeId};

/// How long one change of the membership may take.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

impl NodeInner {
    /// Announces this node's addresses at startup, and dials moved members at their addresses from `--initial-cluster`.
    pub async fn announce_initial_addresses(
        &self,
        identity: &NodeIdentity,
        options: &Options,
    ) -> Result<(), StartError> {
        let Options { member: own, is_advertised, .. } = options;
        let membership =
            raft_state::read(&self.raft, |state| state.membership_state.effective().clone()).await;
        let membership = membership.map_err(|error| StartError::Data(error.to_string()))?;

        // So far, the transport has the identity file's members and addresses. It would ignore a listed address that
        // equals one of those, or that belongs to a later member.
        for (id, member) in membership.membership().nodes().filter(|(id, _)| **id != self.id) {
            self.peers.set_member(*id, member);
        }
        for (id, address) in data_dir::moved_members(identity, options, membership.membership())? {
            tracing::info!(
                member = id,
                address,
                "--initial-cluster has a new address for a member; dialing that address too"
            );
            self.peers.add_address(id, &address);
        }

        self.load_hints(&options.data);
        let known = membership.membership().get_node(&self.id).cloned().unwrap_or_default();
        self.announce_addresses(membership.membership(), &known, own, *is_advertised);
        Ok(())
    }

    /// Announces addresses that differ from those this node was started with. `None` keeps the current value.
    pub fn set_addresses(&self, peer: Option<String>, client: Option<String>) {
        let membership = self.shared.read().membership.clone();
        let mut known = membership.membership().get_node(&self.id).cloned().unwrap_or_default();
        if let Some(own) = self.notices.lock().get(&self.id) {
            known = Member {
                peer: own.peer.clone(),
                client: own.client.clone(),
                since: Some(own.since),
                ..known
            };
        }
        let now = Member::new("", peer.unwrap_or_default(), client.unwrap_or_default());
        self.announce_addresses(membership.membership(), &known, &now, false);
    }

    /// Signs a notice with this node's addresses. A detected (not advertised) peer address does not replace one at
    /// which the others still reach this node, because that may be the name in a certificate or a route that is not
    /// visible from here. A loopback address never replaces a non-loopback one.
    fn announce_addresses(&self, members: &Membership, known: &Member, now: &Member, is_advertised: bool) {
        let host = |url: &str| url.split("://").last().unwrap_or_default().trim_end_matches('/').to_owned();
        let is_worse = |new: &str, old: &str| {
            new.is_empty() || (!old.is_empty() && is_loopback(&host(new)) && !is_loopback(&host(old)))
        };

        let mut peer = now.peer.clone();
        let mut client = now.client.clone();
        if is_worse(&client, &known.client) {
            client.clone_from(&known.client);
        }

        if is_worse(&peer, &known.peer) {
            peer.clone_from(&known.peer);
        } else if !is_advertised && peer != known.peer && !known.peer.is_empty() {
            // A single node has no peers to test the old address, so it switches, unless that is a host name, which
            // moves with its machine.
            let is_name = host(&known.peer)
                .rsplit_once(':')
                .is_some_and(|(host, _)| host.trim_matches(['[', ']']).parse::<IpAddr>().is_err());
            if members.nodes().count() > 1 || (is_name && !is_loopback(&known.peer)) {
                *self.notices.elsewhere() = Some(std::mem::replace(&mut peer, known.peer.clone()));
            }
        }

        let only_repeats = self.notices.elsewhere().is_some() && peer == known.peer;
        let notice = AddressNotice::sign(&self.key, self.cluster, self.id, (peer, client), known.since);
        // An earlier run may have announced a newer address that this node's log does not have yet.
        self.notices.insert(if only_repeats {
            notice.backdated(&self.key, self.cluster, known.since)
        } else {
            notice
        });
    }

    /// Announces the client URL again, with a later time, if a notice from an earlier run has overridden it.
    pub fn reannounce_client_url(&self) {
        let Some(own) = self.notices.lock().get(&self.id).cloned() else { return };
        let known = self.shared.read().membership.membership().get_node(&self.id).cloned();
        if let Some(known) =
            known.filter(|known| known.since >= Some(own.since) && known.client != own.client)
        {
            self.notices.insert(AddressNotice::sign(
                &self.key,
                self.cluster,
                self.id,
                (known.peer, own.client),
                known.since,
            ));
        }
    }

    #[must_use]
    pub fn is_reached_at_announced_address(&self) -> bool {
        let own = self.notices.lock().get(&self.id).map(|own| own.peer.clone());
        self.notices.found().values().any(|at| Some(at) == own.as_ref())
    }

    /// Called when peers have responded for a while but none has reached this node at its announced address. Announces
    /// an address at which a peer has reached it, or else its listen address.
    pub fn announce_observed_address(&self) {
        let Some(own) = self.notices.lock().get(&self.id).cloned() else { return };
        let found = self.notices.found().values().next().cloned();
        let now = found.or_else(|| self.notices.elsewhere().clone()).filter(|now| *now != own.peer);
        let Some(peer) = now else { return };
        tracing::info!(
            before = own.peer,
            now = peer,
            "no member reaches this node at its previous peer address; announcing the new address to the cluster"
        );
        self.notices.insert(AddressNotice::sign(
            &self.key,
            self.cluster,
            self.id,
            (peer, own.client),
            Some(own.since),
        ));
    }

    /// Writes the announced addresses to the membership. Runs on the leader.
    pub async fn commit_notices(&self) {
        let membership = self.shared.read().membership.clone();
        let changed = self.build_gossip().notices.into_iter().filter_map(|notice| {
            let member = notice.updated_member(membership.membership().get_node(&notice.id)?)?;
            Some((notice.id, member))
        });
        let changed: BTreeMap<NodeId, Member> = changed.collect();
        if changed.is_empty() {
            return;
        }

        let Ok(_turn) = self.membership_lock.try_lock() else { return };
        let announced: Vec<_> =
            changed.values().map(|member| (member.name.clone(), member.peer.clone())).collect();
        let change = ChangeMembers::SetNodes(changed);

        let deadline = Instant::now() + self.timing.with_round_trips(WRITE_TIMEOUT, 2);
        // A deposed leader learns the outcome of its entry only if the others can reach it, so gossip must not block
        // here.
        match timeout_at(deadline, self.write_members(&change, deadline)).await {
            Ok(Ok(())) => tracing::info!(members = ?announced, "recorded member addresses in the membership"),
            ended => tracing::debug!(?ended, "cannot record member addresses in the membership yet"),
        }
    }
}
