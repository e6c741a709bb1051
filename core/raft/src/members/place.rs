//! Where this node is found, and where the others are: what is said of it, and what becomes part of the membership.
//!
//! A member that has moved tells those that it still finds. They look for it there from then on, and the leader writes it
//! into the membership.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::is_loopback;
use super::notice::Notice;
use crate::identity::Identity;
use crate::inner::Inner;
use crate::node::{MemberError, Options, StartError};
use crate::opening;
use crate::types::{Member, Membership, NodeId};

/// How long one change of the membership may take.
const PATIENCE: Duration = Duration::from_secs(1);

/// The latest notices that this node has heard, its own among them.
#[derive(Debug, Default)]
pub struct Board {
    notices: Mutex<BTreeMap<NodeId, Notice>>,
    /// Where this node is if the others do not find it where they know it.
    elsewhere: Mutex<Option<String>>,
    /// Where each of the others has found this node.
    found: Mutex<BTreeMap<NodeId, String>>,
    /// Signals a newer notice, so that it is sent or recorded without waiting for the next periodic exchange.
    pub changed: Notify,
}

impl Board {
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Notice>> {
        self.notices.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn found(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn put_found(&self, by: NodeId, at: String) {
        self.found().insert(by, at);
    }

    #[must_use]
    pub fn is_found_by_any(&self) -> bool {
        !self.found().is_empty()
    }

    /// Whether this node listens on another address than the recorded one, which may or may not still lead to it.
    #[must_use]
    pub fn listens_elsewhere(&self) -> bool {
        self.elsewhere().is_some()
    }

    fn elsewhere(&self) -> MutexGuard<'_, Option<String>> {
        self.elsewhere.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn put(&self, notice: Notice) {
        let mut notices = self.lock();
        if notices.get(&notice.id).is_none_or(|known| known.since < notice.since) {
            notices.insert(notice.id, notice);
            self.changed.notify_one();
        }
    }
}

impl Inner {
    /// Where this node is, and where the operator says that others are.
    pub async fn post_first_notices(&self, identity: &Identity, options: &Options) -> Result<(), StartError> {
        let Options { start, member: own, is_advertised, .. } = options;
        let membership = self.raft.with_raft_state(|state| state.membership_state.effective().clone()).await;
        let membership = membership.map_err(|error| StartError::Data(error.to_string()))?;
        for (id, address) in opening::moved(identity, start, own, membership.membership())? {
            tracing::info!(
                member = id,
                address,
                "looking for a member where --initial-cluster says that it is"
            );
            self.peers.told(id, &address);
        }
        let known = membership.membership().get_node(&self.id).cloned().unwrap_or_default();
        self.say_where(membership.membership(), &known, own, *is_advertised);
        Ok(())
    }

    /// This node is found at another place than it was started with; what is empty stays as it was.
    pub fn move_to(&self, peer: Option<String>, client: Option<String>) {
        let membership = self.shared.read().membership.clone();
        let mut known = membership.membership().get_node(&self.id).cloned().unwrap_or_default();
        if let Some(own) = self.board.lock().get(&self.id) {
            known = Member {
                peer: own.peer.clone(),
                client: own.client.clone(),
                since: Some(own.since),
                ..known
            };
        }
        let now = Member::new("", peer.unwrap_or_default(), client.unwrap_or_default());
        self.say_where(membership.membership(), &known, &now, false);
    }

    /// Where this node is. An address that was only found out does not replace one at which the others still find it: that
    /// may be the name in a certificate, or a way in that is not to be seen from here. Nor does a loopback address replace
    /// another one.
    fn say_where(&self, members: &Membership, known: &Member, now: &Member, is_advertised: bool) {
        let host = |url: &str| url.split("://").last().unwrap_or_default().trim_end_matches('/').to_owned();
        let is_worse = |new: &str, old: &str| {
            new.is_empty() || (!old.is_empty() && is_loopback(&host(new)) && !is_loopback(&host(old)))
        };
        let (mut peer, mut client) = (now.peer.clone(), now.client.clone());
        if is_worse(&client, &known.client) {
            client.clone_from(&known.client);
        }
        if is_worse(&peer, &known.peer) {
            peer.clone_from(&known.peer);
        } else if !is_advertised && peer != known.peer && !known.peer.is_empty() {
            // Nobody can tell a node that is alone, and a name goes with its machine.
            let is_name = host(&known.peer)
                .rsplit_once(':')
                .is_some_and(|(host, _)| host.trim_matches(['[', ']']).parse::<IpAddr>().is_err());
            if members.nodes().count() > 1 || (is_name && !is_loopback(&known.peer)) {
                *self.board.elsewhere() = Some(std::mem::replace(&mut peer, known.peer.clone()));
            }
        }
        let only_repeats = self.board.elsewhere().is_some() && peer == known.peer;
        let notice = Notice::sign(&self.key, self.cluster, self.id, (peer, client), known.since);
        // An earlier run may have told a newer address, which this node's log does not have yet.
        self.board.put(if only_repeats {
            notice.backdated(&self.key, self.cluster, known.since)
        } else {
            notice
        });
    }

    /// A notice of an earlier run has outranked this one's, and names another client URL: say it again, later.
    pub fn correct_client(&self) {
        let Some(own) = self.board.lock().get(&self.id).cloned() else { return };
        let known = self.shared.read().membership.membership().get_node(&self.id).cloned();
        if let Some(known) =
            known.filter(|known| known.since >= Some(own.since) && known.client != own.client)
        {
            self.board.put(Notice::sign(
                &self.key,
                self.cluster,
                self.id,
                (known.peer, own.client),
                known.since,
            ));
        }
    }

    #[must_use]
    pub fn is_found_where_known(&self) -> bool {
        let own = self.board.lock().get(&self.id).map(|own| own.peer.clone());
        self.board.found().values().any(|at| Some(at) == own.as_ref())
    }

    /// Others have answered for a while, and none of them finds this node where it is known to be: it is where they do, or
    /// else where it listens.
    pub fn follow_who_finds_it(&self) {
        let Some(own) = self.board.lock().get(&self.id).cloned() else { return };
        let found = self.board.found().values().next().cloned();
        let now = found.or_else(|| self.board.elsewhere().clone()).filter(|now| *now != own.peer);
        let Some(peer) = now else { return };
        tracing::info!(
            before = own.peer,
            now = peer,
            "nobody finds this node where it was: saying where it is"
        );
        self.board.put(Notice::sign(&self.key, self.cluster, self.id, (peer, own.client), Some(own.since)));
    }

    /// On the leader: an older build tells its client URL, and nothing else.
    pub async fn introduce_here(
        &self,
        id: NodeId,
        client: String,
        deadline: Instant,
    ) -> Result<NodeId, MemberError> {
        let membership = self.shared.read().membership.clone();
        let known = membership.membership().get_node(&id).ok_or(MemberError::Unknown(id))?;
        if known.client != client {
            let member = Member { client, ..known.clone() };
            self.write_members(&ChangeMembers::SetNodes(BTreeMap::from([(id, member)])), deadline).await?;
        }
        Ok(id)
    }

    /// On the leader: what has been said becomes part of the membership.
    pub async fn write_notices(&self) {
        let membership = self.shared.read().membership.clone();
        let changed = self.news().notices.into_iter().filter_map(|notice| {
            let member = notice.changes(membership.membership().get_node(&notice.id)?)?;
            Some((notice.id, member))
        });
        let changed: BTreeMap<NodeId, Member> = changed.collect();
        if changed.is_empty() {
            return;
        }
        let Ok(_turn) = self.changing.try_lock() else { return };
        let said: Vec<_> =
            changed.values().map(|member| (member.name.clone(), member.peer.clone())).collect();
        let change = ChangeMembers::SetNodes(changed);
        let deadline = Instant::now() + self.timing.with_round_trips(PATIENCE, 2);
        // A leader that is replaced learns what became of its entry only if the others find it, and for that the news must go on.
        match timeout_at(deadline, self.write_members(&change, deadline)).await {
            Ok(Ok(())) => tracing::info!(members = ?said, "where members are is known"),
            ended => tracing::debug!(?ended, "where members are is not written yet"),
        }
    }
}
