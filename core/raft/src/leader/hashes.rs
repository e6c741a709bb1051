//! Detects diverged replicas by comparing state hashes in the background. It is always on, because of the silent data
//! inconsistency in etcd 3.5.0–3.5.2.
//!
//! Every node compares itself with every other one, and a difference raises an alarm on both. Only a node that no
//! majority of the voters agrees with is distrusted (`lacks_hash_majority`). The others keep accepting requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_store::Revision;
use tokio::time::Instant;

use crate::forward::{Answer, Ask, HashAt, Request};
use crate::inner::Inner;
use crate::types::NodeId;

const TICK: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(2);

pub async fn run(node: Arc<Inner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut findings = Findings::default();
    loop {
        tick.tick().await;
        if node.shared.stopping() {
            return;
        }
        let members = node.members();
        // A diverged peer stays diverged until it is removed from the cluster.
        findings.0.retain(|peer, _| members.iter().any(|member| member.id == *peer));
        for peer in members.iter().filter(|member| member.id != node.id) {
            let request = Request::Ask(Ask::Hashes);
            let deadline = Instant::now() + node.timing.with_round_trips(PATIENCE, 1);
            if let Ok(Answer::Hashes(theirs)) = node.ask(peer.id, &request, deadline).await
                && let Some(finding) = Finding::of(&node.shared.hashes(), &theirs)
                && let Some(revision) = findings.note(peer.id, finding)
            {
                tracing::error!(
                    peer = peer.id,
                    revision = revision.0,
                    "replicas have diverged: this node and a peer have different state hashes at the same revision. Replace the member that disagrees with the majority"
                );
            }
        }
        let voters: Vec<_> = members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        let (differ, doubted) = (findings.difference().is_some(), findings.doubt(node.id, &voters));
        if !node.shared.doubted.swap(doubted, Ordering::AcqRel) && doubted {
            tracing::error!("this node's state is not confirmed by a majority of the voters");
        }
        if node.shared.diverged.swap(differ, Ordering::AcqRel) && !differ {
            tracing::info!("all replicas have the same state again");
        }
    }
}

/// How a peer's state compares with this node's.
#[derive(Debug, Clone, Copy)]
enum Finding {
    /// The hashes are equal, up to this last revision that could be compared.
    Same(Revision),
    /// The hashes differ. This is the first revision at which that is known.
    Differs(Revision),
}

impl Finding {
    /// Compares two lists of hashes. Returns `None` if they have no revision in common.
    fn of(ours: &[HashAt], theirs: &[HashAt]) -> Option<Self> {
        let ours: BTreeMap<_, _> = ours.iter().map(|at| (at.revision, (at.high, at.low))).collect();
        let compared =
            theirs.iter().filter_map(|at| Some((at.revision, *ours.get(&at.revision)? == (at.high, at.low))));
        let differs = compared.clone().filter(|(_, is_same)| !is_same).map(|(at, _)| at).min();
        differs.map(Self::Differs).or_else(|| compared.map(|(at, _)| at).max().map(Self::Same))
    }
}

/// The latest comparison with each peer. It is kept while the peer is down.
#[derive(Debug, Default)]
struct Findings(BTreeMap<NodeId, Finding>);

impl Findings {
    /// Records a comparison. Returns the revision if it shows a new divergence.
    fn note(&mut self, peer: NodeId, finding: Finding) -> Option<Revision> {
        match (self.0.get(&peer), finding) {
            (Some(Finding::Differs(_)), Finding::Differs(_)) => return None,
            // One of the two nodes is behind after a restart, so this match does not clear the divergence.
            (Some(Finding::Differs(since)), Finding::Same(at)) if at < *since => return None,
            _ => self.0.insert(peer, finding),
        };
        if let Finding::Differs(at) = finding { Some(at) } else { None }
    }

    /// Returns the latest revision at which a peer began to differ.
    fn difference(&self) -> Option<Revision> {
        self.0.values().filter_map(|it| if let Finding::Differs(at) = it { Some(*at) } else { None }).max()
    }

    /// Returns whether a peer has diverged and no majority has been seen with this node's state since then.
    fn doubt(&self, own: NodeId, voters: &[NodeId]) -> bool {
        let Some(since) = self.difference() else { return false };
        let agrees = |id| id == own || matches!(self.0.get(&id), Some(Finding::Same(at)) if *at >= since);
        voters.iter().filter(|id| agrees(**id)).count() <= voters.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether node 1 detects a divergence, and whether it lacks a majority. Its own hash is 0 at every
    /// revision, and the peers report theirs in the given order.
    fn judged(voters: &[NodeId], told: &[(NodeId, &[(u64, u64)])]) -> (bool, bool) {
        let at = |&(revision, low): &(u64, u64)| HashAt { revision: Revision(revision), high: 0, low };
        let (ours, mut findings) = ([(1, 0), (2, 0), (3, 0)].each_ref().map(at), Findings::default());
        for (peer, theirs) in told {
            if let Some(finding) = Finding::of(&ours, &theirs.iter().map(at).collect::<Vec<_>>()) {
                findings.note(*peer, finding);
            }
        }
        (findings.difference().is_some(), findings.doubt(1, voters))
    }

    #[test]
    fn only_who_lacks_a_majority_since_the_difference_is_doubted() {
        let (same, other, early) = (&[(1, 0), (2, 0)][..], &[(1, 0), (2, 7)][..], &[(1, 0)][..]);
        let three = &[1, 2, 3];
        assert_eq!(judged(three, &[]), (false, false));
        assert_eq!(judged(three, &[(2, same), (3, other)]), (true, false));
        assert_eq!(judged(three, &[(2, other), (3, other)]), (true, true));
        assert_eq!(judged(three, &[(2, early), (3, other)]), (true, true), "2 cannot tell");
        assert_eq!(judged(three, &[(2, same), (3, other), (3, &[(3, 7)])]), (true, false), "2 is away");
        assert_eq!(judged(three, &[(3, other), (3, early), (3, &[(9, 0)])]), (true, true), "3 restarts");
        assert_eq!(judged(three, &[(3, other), (3, &[(3, 0)])]), (false, false), "3 got a snapshot");
        assert_eq!(judged(&[1], &[(2, other)]), (true, false), "2 is a learner");
        assert_eq!(judged(&[2], &[(2, other)]), (true, true), "1 is a learner");
    }
}
