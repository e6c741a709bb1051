//! Admits a node that asks through the peer port for the place that `etcdctl member add` has reserved
//! (`docs/internals/design/etcd-and-dns.md`).
//!
//! The request carries no access token, because the reservation was authorized. So it adds no member, and changes only a
//! reserved one.

use std::sync::Arc;

use tokio::time::Instant;

use crate::errors::MemberError;
use crate::messages::PeerQuery;
use crate::state::inner::NodeInner;
use crate::transport::LocalNode;
use crate::transport::join::JoinResponse;
use crate::types::{Member, NodeId};

impl NodeInner {
    pub async fn admit_reserved(self: &Arc<Self>, member: Member, deadline: Instant) -> JoinResponse {
        // The reservation may have been made a moment ago, through another member.
        if self.read_barrier(deadline).await.is_err() {
            return JoinResponse::Unavailable("that member has no leader, or has not caught up".into());
        }

        let mut members: Vec<_> = self.members().into_iter().map(|it| (it.id, it.member)).collect();
        let Some(at) = members.iter().position(|(_, known)| known.peer == member.peer) else {
            return JoinResponse::Rejected(format!(
                "the cluster has no member at {}: add it first with `etcdctl member add`",
                member.peer
            ));
        };
        let (id, known) = members[at].clone();

        // A repeated request changes nothing, because it does not prove that its sender has the key.
        if known.key.is_none() || known.key != member.key {
            // The node announces its client URL later, with a signature.
            let member = Member {
                client: String::new(),
                since: None,
                joins_as_learner: known.joins_as_learner,
                ..member
            };
            if let Err(response) = self.claim(id, &known, &member, deadline).await {
                return response;
            }

            tracing::info!(
                id,
                name = member.name,
                peer = member.peer,
                "a node has joined in a reserved place"
            );
            members[at].1 = member;
        }

        JoinResponse::Admitted {
            id,
            cluster: self.peer_tracker.local_info().cluster.to_be_bytes().into(),
            members,
        }
    }

    /// Replaces the member `known` with `member`, if `known` is a reservation.
    async fn claim(
        self: &Arc<Self>,
        id: NodeId,
        known: &Member,
        member: &Member,
        deadline: Instant,
    ) -> Result<(), JoinResponse> {
        let Member { name, peer, key, .. } = member;
        let used = JoinResponse::Rejected(format!(
            "the member at {peer} is an initial member, or has already started with another data directory. If its data is lost, run `etcdctl member remove` and `etcdctl member add` first"
        ));
        if !known.is_reserved() {
            return Err(used);
        }

        let is_valid = (1..=64).contains(&name.len()) && !name.contains(char::is_control) && key.is_some();
        if !is_valid || self.members().iter().any(|other| other.id != id && other.member.name == *name) {
            return Err(JoinResponse::Rejected(format!(
                "the name is invalid, or another member has it name={name:?}"
            )));
        }

        match self.change_members(PeerQuery::AddLearner(member.clone()), deadline).await {
            Ok(admitted) if admitted == id => Ok(()),
            // The reservation was removed in the meantime, so the leader has added a learner.
            Ok(added) => {
                if let Err(error) = self.change_members(PeerQuery::Remove(added), deadline).await {
                    tracing::warn!(
                        id = added,
                        ?error,
                        "a learner has joined without a reservation: remove it"
                    );
                }
                Err(JoinResponse::Rejected(format!("the member at {peer} has been removed")))
            }
            Err(MemberError::Exists(_) | MemberError::Replaced(_)) => Err(used),
            Err(_) => {
                Err(JoinResponse::Unavailable("the cluster cannot change its members at the moment".into()))
            }
        }
    }
}
