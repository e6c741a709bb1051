//! Replaces a member that has lost its disk with the empty node that now runs at its address
//! (`docs/internals/design/membership.md`).

use std::sync::Arc;

use coracle_store::{Incarnation, InjectedBug};
use futures::future::join_all;
use tokio::time::Instant;

use crate::errors::MemberError;
use crate::messages::PeerQuery;
use crate::state::inner::NodeInner;
use crate::state::peer_tracker::BOOTSTRAPPED_AGAIN;
use crate::storage::rejection::RejectionKind;
use crate::transport::PeerAddress;
use crate::transport::inquiry;
use crate::types::{Fingerprint, Member, NodeId};

impl NodeInner {
    /// Adds a learner, after removing the member that it replaces. If this is interrupted, the node's next request to join
    /// completes it.
    pub async fn add_or_replace(
        self: &Arc<Self>,
        new: Member,
        on_removal: impl FnOnce(NodeId),
        deadline: Instant,
    ) -> Result<NodeId, MemberError> {
        let add = || self.change_members(PeerQuery::AddLearner(new.clone()), deadline);
        match add().await {
            Err(MemberError::Replaced(old)) if self.is_replacement(old, &new).await => {
                // A leader that has just lost its majority would begin a removal that cannot commit.
                self.read_barrier(deadline).await.map_err(MemberError::Unavailable)?;

                match self.change_members(PeerQuery::Remove(old), deadline).await {
                    Ok(_) => {
                        tracing::warn!(id = old, name = new.name, "removed a member that has lost its data");
                        on_removal(old);
                    }
                    Err(MemberError::Unknown(_)) => {}
                    Err(error) => return Err(error),
                }

                add().await
            }
            result => result,
        }
    }

    /// Checks that the cluster that has rejected this member is the one whose data it has, and no longer needs that data.
    pub async fn confirm_replaceable(&self) -> Result<(), &'static str> {
        let own = self.peer_tracker.incarnation(&self.shared.read().store);
        let others = self.members().into_iter().filter(|it| it.id != self.id).map(|it| it.member);
        let ask = |it: Member| async move {
            inquiry::inquire(self.peers.keyring(), &it.name, &PeerAddress::new(&it.peer)).await
        };

        let is_outdated = self.shared.rejection() == Some(RejectionKind::Outdated);
        if is_outdated {
            // The others must have had time to notice if they are no majority without this node.
            tokio::time::sleep(2 * self.timing.read_round_timeout()).await;
        }

        let reports: Vec<_> = join_all(others.map(ask)).await.into_iter().flatten().collect();
        if reports.iter().any(|it| Incarnation::conflict(own, it.incarnation)) {
            Err(BOOTSTRAPPED_AGAIN)
        } else if is_outdated && !reports.iter().any(|it| it.has_leader == Some(true)) {
            Err(
                "this data directory is outdated, but it is kept until the other members have a leader, and run 0.1.5 or later. If they cannot elect one, use `coracle recover`; to discard the directory, run `coracle reset`",
            )
        } else if own.is_some() && reports.iter().all(|it| it.incarnation.is_none()) {
            Err("this member seems to have been removed, but no member confirms that now")
        } else {
            Ok(())
        }
    }

    /// Whether `new` responds at the peer address of member `old`, and asks to replace it. A request alone proves nothing,
    /// because its sender has not passed peer authentication, and the member may only be restarting.
    async fn is_replacement(&self, old: NodeId, new: &Member) -> bool {
        let Some(directory) = new.key.as_ref().map(Fingerprint::from) else { return false };
        let has_address = self.members().iter().any(|it| it.id == old && it.member.peer == new.peer);
        // An initial directory is about to bootstrap as that member.
        if !has_address || self.directory.initial_directories.contains(&directory) {
            return false;
        }
        let report = inquiry::inquire(self.peers.keyring(), &new.name, &PeerAddress::new(&new.peer)).await;
        report.is_ok_and(|it| {
            it.directory == directory && (it.replaces || InjectedBug::ReplacedWithoutOption.is_on())
        })
    }
}
