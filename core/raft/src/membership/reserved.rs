//! Admits a node that asks through the peer port for the place that `etcdctl member add` has reserved (ADR 0053).
//!
//! The request carries no access token, because the reservation was authorized. So it must never add a member.

use std::sync::Arc;

use tokio::time::Instant;

use crate::errors::MemberError;
use crate::messages::PeerQuery;
use crate::state::inner::NodeInner;
use crate::transport::LocalNode;
use crate::transport::join::JoinResponse;
use crate::types::Member;

impl NodeInner {
    pub async fn admit_reserved(self: &Arc<Self>, member: Member, deadline: Instant) -> JoinResponse {
        // The reservation may have been made a moment ago, through another member.
        if self.read_barrier(deadline).await.is_err() {
            return JoinResponse::Unavailable("that member has no leader, or has not caught up".into());
        }
        let mut members: Vec<_> = self.members().into_iter().map(|it| (it.id, it.member)).collect();
        let Member { name, peer, key, .. } = &member;
        let used = || {
            JoinResponse::Rejected(format!(
                "the member at {peer} has already started with another data directory. If that is lost, run `etcdctl member remove` and `etcdctl member add` first"
            ))
        };
        let Some(at) = members.iter().position(|(_, known)| known.peer == *peer) else {
            return JoinResponse::Rejected(format!(
                "the cluster has no member at {peer}: add it first with `etcdctl member add`"
            ));
        };
        let (id, known) = members[at].clone();
        if key.is_none() || !(known.is_reserved() || known.key == *key) {
            return used();
        }
        if members.iter().any(|(other, known)| *other != id && known.name == *name) {
            return JoinResponse::Rejected(format!("another member has this name name={name}"));
        }
        match self.change_members(PeerQuery::AddLearner(member.clone()), deadline).await {
            Ok(admitted) if admitted == id => {
                members[at].1 = Member { joins_as_learner: known.joins_as_learner, ..member };
                let cluster = self.peer_tracker.local_info().cluster.to_be_bytes().into();
                JoinResponse::Admitted { id, cluster, members }
            }
            Err(MemberError::Exists(_) | MemberError::Replaced(_)) => used(),
            _ => JoinResponse::Unavailable("the cluster cannot change its members at the moment".into()),
        }
    }
}
