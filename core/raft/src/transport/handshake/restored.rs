//! How a restored cluster describes itself to a node of another cluster that dials it
//! (`docs/internals/design/membership.md`).

use coracle_store::{Epoch, Incarnation, Store};

/// The details of [`super::reject::RejectReason::Restored`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredCluster {
    pub cluster: u128,
    pub root: LineageRoot,
    /// `None` until its first leader has begun the epoch.
    pub epoch: Option<Epoch>,
    /// The time of the restore, if the operator declared it a replacement.
    pub declared_at: Option<Epoch>,
    /// Based only on the cluster ID, because a hello has no incarnation. See [`RestoredCluster::seen_by`].
    pub relation: ClusterRelation,
    /// The incarnation of the predecessor that `relation` refers to, if it is known.
    pub predecessor_incarnation: Option<Incarnation>,
    /// As in [`super::reject::RejectReason::ForeignCluster`].
    pub initial_cluster: String,
}

/// Whether the cluster of the dialing node is a predecessor of the restored one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterRelation {
    Unknown = 0,
    Predecessor = 1,
    /// A predecessor that the operator has declared to be replaced.
    Replaced = 2,
}

/// The oldest cluster that a cluster replaces, or the cluster itself if there is none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LineageRoot {
    pub cluster: u128,
    /// `None` for the cluster itself, so that two attempts at one trial restore have the same root.
    pub incarnation: Option<Incarnation>,
}

impl LineageRoot {
    /// The root of `cluster`, whose state is `store`.
    #[must_use]
    pub fn of(store: &Store, cluster: u128) -> Self {
        match store.predecessors().first() {
            Some(oldest) => Self { cluster: oldest.cluster(), incarnation: oldest.incarnation },
            None => Self { cluster, incarnation: None },
        }
    }

    fn matches(self, other: Self) -> bool {
        self.cluster == other.cluster && !Incarnation::conflict(self.incarnation, other.incarnation)
    }
}

impl RestoredCluster {
    /// Corrects the relation for a dialing node of this incarnation: a cluster that was bootstrapped again shares its
    /// ID with the predecessor, but is not the predecessor.
    #[must_use]
    pub fn seen_by(self, incarnation: Option<Incarnation>) -> Self {
        if Incarnation::conflict(self.predecessor_incarnation, incarnation) {
            Self { relation: ClusterRelation::Unknown, predecessor_incarnation: None, ..self }
        } else {
            self
        }
    }

    /// Whether it succeeds the dialing node's cluster, which has this root and epoch. It also succeeds an earlier
    /// restore of the same lineage, which it cannot know about.
    #[must_use]
    pub fn succeeds(&self, root: LineageRoot, epoch: Option<Epoch>) -> bool {
        self.relation != ClusterRelation::Unknown
            || (self.root.matches(root) && epoch.is_some() && self.epoch > epoch)
    }

    /// Whether a cluster that it [succeeds](Self::succeeds), and that has this epoch, must stop even if it serves. A
    /// declaration does not cover a cluster that began later, such as the chosen one of several recovered directories.
    #[must_use]
    pub fn is_declared_for(&self, epoch: Option<Epoch>) -> bool {
        self.relation == ClusterRelation::Replaced || (epoch.is_some() && self.declared_at > epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::RejectReason;

    fn root(incarnation: Option<u64>) -> LineageRoot {
        LineageRoot { cluster: 1, incarnation: incarnation.map(Incarnation) }
    }

    /// A recovery of cluster 1 in this incarnation.
    fn recovered(incarnation: Option<u64>) -> RestoredCluster {
        RestoredCluster {
            cluster: 2,
            root: root(incarnation),
            epoch: Some(Epoch(20)),
            declared_at: Some(Epoch(19)),
            relation: ClusterRelation::Replaced,
            predecessor_incarnation: incarnation.map(Incarnation),
            initial_cluster: String::new(),
        }
    }

    #[test]
    fn only_two_known_and_different_incarnations_prevent_a_succession() {
        for (theirs, ours, succeeds) in [
            (Some(7), Some(7), true),
            (Some(7), None, true),
            (None, Some(7), true),
            (None, None, true),
            (Some(7), Some(8), false),
        ] {
            let direct = recovered(theirs).seen_by(ours.map(Incarnation));
            assert_eq!(direct.succeeds(root(None), None), succeeds, "{theirs:?} {ours:?}");
            // The dialing node is itself in an earlier restore of cluster 1.
            let sibling = RestoredCluster { relation: ClusterRelation::Unknown, ..recovered(theirs) };
            assert_eq!(sibling.succeeds(root(ours), Some(Epoch(10))), succeeds, "{theirs:?} {ours:?}");
        }
    }

    #[test]
    fn the_rejection_carries_both_incarnations() {
        for (of_root, of_predecessor) in [(Some(0), None), (None, Some(u64::MAX))] {
            let restored = RestoredCluster { root: root(of_root), ..recovered(of_predecessor) };
            let reject = RejectReason::Restored(Box::new(restored));
            let mut out = Vec::new();
            reject.put_body(&mut out);
            assert_eq!(RejectReason::read(&out).unwrap(), reject);
        }
    }
}
