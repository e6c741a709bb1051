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

use crate::messages::{PeerQuery, PeerRequest, PeerResponse, RevisionHash};
use crate::state::inner::NodeInner;
use crate::types::NodeId;

const TICK: Duration = Duration::from_secs(5);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut findings = PeerComparisons::default();

    loop {
        tick.tick().await;
        if node.shared.stopping() {
            return;
        }

        let members = node.members();
        // A diverged peer stays diverged until it is removed from the cluster.
        findings.0.retain(|peer, _| members.iter().any(|member| member.id == *peer));

        for peer in members.iter().filter(|member| member.id != node.id) {
            let request = PeerRequest::Query(PeerQuery::Hashes);
            let deadline = Instant::now() + node.timing.with_round_trips(QUERY_TIMEOUT, 1);
            if let Ok(PeerResponse::Hashes(theirs)) = node.call_peer(peer.id, &request, deadline).await
                && let Some(finding) = HashComparison::compare(&node.shared.hashes(), &theirs)
                && let Some(revision) = findings.record(peer.id, finding)
            {
                tracing::error!(
                    peer = peer.id,
                    revision = revision.0,
                    "replicas have diverged: this node and a peer have different state hashes at the same revision. Replace the member that disagrees with the majority"
                );
            }
        }

        let voters: Vec<_> = members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        let differ = findings.difference().is_some();
        let doubted = findings.lacks_majority(node.id, &voters);
        if !node.shared.lacks_hash_majority.swap(doubted, Ordering::AcqRel) && doubted {
            tracing::error!("this node's state is not confirmed by a majority of the voters");
        }
        if node.shared.diverged.swap(differ, Ordering::AcqRel) && !differ {
            tracing::info!("all replicas have the same state again");
        }
    }
}

/// How a peer's state compares with this node's.
#[derive(Debug, Clone, Copy)]
enum HashComparison {
    /// The hashes are equal, up to this last revision that could be compared.
    Same(Revision),
    /// The hashes differ. This is the first revision at which that is known.
    Differs(Revision),
}

impl HashComparison {
    /// Compares two lists of hashes. Returns `None` if they have no revision in common.
    fn compare(ours: &[RevisionHash], theirs: &[RevisionHash]) -> Option<Self> {
        let ours: BTreeMap<_, _> = ours.iter().map(|at| (at.revision, (at.high, at.low))).collect();
        let compared =
            theirs.iter().filter_map(|at| Some((at.revision, *ours.get(&at.revision)? == (at.high, at.low))));
        let differs = compared.clone().filter(|(_, is_same)| !is_same).map(|(at, _)| at).min();
        differs.map(Self::Differs).or_else(|| compared.map(|(at, _)| at).max().map(Self::Same))
    }
}

/// The latest comparison with each peer. It is kept while the peer is down.
#[derive(Debug, Default)]
struct PeerComparisons(BTreeMap<NodeId, HashComparison>);

impl PeerComparisons {
    /// Records a comparison. Returns the revision if it shows a new divergence.
    fn record(&mut self, peer: NodeId, finding: HashComparison) -> Option<Revision> {
        match (self.0.get(&peer), finding) {
            (Some(HashComparison::Differs(_)), HashComparison::Differs(_)) => return None,
            // One of the two nodes is behind after a restart, so this match does not clear the divergence.
            (Some(HashComparison::Differs(since)), HashComparison::Same(at)) if at < *since => return None,
            _ => self.0.insert(peer, finding),
        };
        if let HashComparison::Differs(at) = finding { Some(at) } else { None }
    }

    /// Returns the latest revision at which a peer began to differ.
    fn difference(&self) -> Option<Revision> {
        self.0
            .values()
            .filter_map(|it| if let HashComparison::Differs(at) = it { Some(*at) } else { None })
            .max()
    }

    /// Returns whether a peer has diverged and no majority has been seen with this node's state since then.
    fn lacks_majority(&self, own: NodeId, voters: &[NodeId]) -> bool {
        let Some(since) = self.difference() else { return false };
        let agrees =
            |id| id == own || matches!(self.0.get(&id), Some(HashComparison::Same(at)) if *at >= since);
        voters.iter().filter(|id| agrees(**id)).count() <= voters.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether node 1 detects a divergence, and whether it lacks a majority. Its own hash is 0 at every
    /// revision, and the peers report theirs in the given order.
    fn alarms(voters: &[NodeId], told: &[(NodeId, &[(u64, u64)])]) -> (bool, bool) {
        let at = |&(revision, low): &(u64, u64)| RevisionHash { revision: Revision(revision), high: 0, low };
        let ours = [(1, 0), (2, 0), (3, 0)].each_ref().map(at);
        let mut findings = PeerComparisons::default();
        for (peer, theirs) in told {
            if let Some(finding) = HashComparison::compare(&ours, &theirs.iter().map(at).collect::<Vec<_>>())
            {
                findings.record(*peer, finding);
            }
        }
        (findings.difference().is_some(), findings.lacks_majority(1, voters))
    }

    #[test]
    fn node_is_confirmed_only_by_a_majority_since_the_divergence() {
        let same = &[(1, 0), (2, 0)][..];
        let other = &[(1, 0), (2, 7)][..];
        let early = &[(1, 0)][..];
        let three = &[1, 2, 3];
        assert_eq!(alarms(three, &[]), (false, false));
        assert_eq!(alarms(three, &[(2, same), (3, other)]), (true, false));
        assert_eq!(alarms(three, &[(2, other), (3, other)]), (true, true));
        assert_eq!(alarms(three, &[(2, early), (3, other)]), (true, true), "2 cannot tell");
        assert_eq!(alarms(three, &[(2, same), (3, other), (3, &[(3, 7)])]), (true, false), "2 is away");
        assert_eq!(alarms(three, &[(3, other), (3, early), (3, &[(9, 0)])]), (true, true), "3 restarts");
        assert_eq!(alarms(three, &[(3, other), (3, &[(3, 0)])]), (false, false), "3 got a snapshot");
        assert_eq!(alarms(&[1], &[(2, other)]), (true, false), "2 is a learner");
        assert_eq!(alarms(&[2], &[(2, other)]), (true, true), "1 is a learner");
    }
}
