//! Comparison of replicas: in the background, always on (the lesson of etcd 3.5.0–3.5.2).
//!
//! Each node compares itself with each other one. Any difference is an alarm on both. But only a node that no majority of the
//! voters agrees with is *doubted*: the others go on taking requests.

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
        // Whoever differs goes on to differ, until it is replaced.
        findings.0.retain(|peer, _| members.iter().any(|member| member.id == *peer));
        for peer in members.iter().filter(|member| member.id != node.id) {
            let request = Request::Ask(Ask::Hashes);
            let deadline = Instant::now() + node.timing.with_round_trips(PATIENCE, 1);
            if let Ok(Answer::Hashes(theirs)) = node.ask(peer.id, &request, deadline).await
                && let Some(finding) = Finding::of(&node.shared.hashes(), &theirs)
                && let Some(revision) = findings.note(peer.id, finding)
            {
                tracing::error!(peer = peer.id, revision = revision.0, "replicas differ: replace one");
            }
        }
        let voters: Vec<_> = members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        let (differ, doubted) = (findings.difference().is_some(), findings.doubt(node.id, &voters));
        if !node.shared.doubted.swap(doubted, Ordering::AcqRel) && doubted {
            tracing::error!("no majority is known to have the state of this node");
        }
        if node.shared.diverged.swap(differ, Ordering::AcqRel) && !differ {
            tracing::info!("all replicas are the same again");
        }
    }
}

/// How the state of a peer compares with ours.
#[derive(Debug, Clone, Copy)]
enum Finding {
    /// At the last revision that could be compared.
    Same(Revision),
    /// At the first that is known.
    Differs(Revision),
}

impl Finding {
    /// `None` if the two have no revision in common.
    fn of(ours: &[HashAt], theirs: &[HashAt]) -> Option<Self> {
        let ours: BTreeMap<_, _> = ours.iter().map(|at| (at.revision, (at.high, at.low))).collect();
        let compared =
            theirs.iter().filter_map(|at| Some((at.revision, *ours.get(&at.revision)? == (at.high, at.low))));
        let differs = compared.clone().filter(|(_, is_same)| !is_same).map(|(at, _)| at).min();
        differs.map(Self::Differs).or_else(|| compared.map(|(at, _)| at).max().map(Self::Same))
    }
}

/// What is known of each peer. It holds while that one is away.
#[derive(Debug, Default)]
struct Findings(BTreeMap<NodeId, Finding>);

impl Findings {
    /// Answers the revision of a difference that is new.
    fn note(&mut self, peer: NodeId, finding: Finding) -> Option<Revision> {
        match (self.0.get(&peer), finding) {
            (Some(Finding::Differs(_)), Finding::Differs(_)) => return None,
            // One of the two is behind, after a restart.
            (Some(Finding::Differs(since)), Finding::Same(at)) if at < *since => return None,
            _ => self.0.insert(peer, finding),
        };
        if let Finding::Differs(at) = finding { Some(at) } else { None }
    }

    /// The last revision at which a peer began to differ.
    fn difference(&self) -> Option<Revision> {
        self.0.values().filter_map(|it| if let Finding::Differs(at) = it { Some(*at) } else { None }).max()
    }

    /// Whether a peer differs, and no majority has been seen with our state since.
    fn doubt(&self, own: NodeId, voters: &[NodeId]) -> bool {
        let Some(since) = self.difference() else { return false };
        let agrees = |id| id == own || matches!(self.0.get(&id), Some(Finding::Same(at)) if *at >= since);
        voters.iter().filter(|id| agrees(**id)).count() <= voters.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether node 1 has an alarm, and is doubted. It has the hash 0 at each revision; peers tell theirs, one after the other.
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
