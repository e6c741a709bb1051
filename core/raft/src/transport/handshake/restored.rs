//! How a restored cluster describes itself to a node of another cluster that dials it (ADR 0033).

use coracle_store::{Epoch, Store};

use super::reject::RejectReason;

/// The details of [`RejectReason::Restored`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredCluster {
    pub cluster: u128,
    /// The oldest cluster that it replaces; its own id if there is none.
    pub root: u128,
    /// `None` until its first leader has begun the epoch.
    pub epoch: Option<Epoch>,
    /// The time of the restore, if the operator declared it a replacement.
    pub declared_at: Option<Epoch>,
    pub relation: ClusterRelation,
    /// As in [`RejectReason::ForeignCluster`].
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

/// The oldest cluster in the lineage of `cluster`, whose state is `store`.
pub fn root(store: &Store, cluster: u128) -> u128 {
    store.predecessors().first().map_or(cluster, coracle_store::Predecessor::cluster)
}

impl RestoredCluster {
    /// Whether it succeeds the dialing node's cluster, which has this root and epoch. It also succeeds an earlier
    /// restore of the same lineage, which it cannot know about.
    #[must_use]
    pub fn succeeds(&self, root: u128, epoch: Option<Epoch>) -> bool {
        self.relation != ClusterRelation::Unknown
            || (self.root == root && epoch.is_some() && self.epoch > epoch)
    }

    /// Whether a cluster that it [succeeds](Self::succeeds), and that has this epoch, must stop even if it serves. A
    /// declaration does not cover a cluster that began later, such as the chosen one of several recovered directories.
    #[must_use]
    pub fn is_declared_for(&self, epoch: Option<Epoch>) -> bool {
        self.relation == ClusterRelation::Replaced || (epoch.is_some() && self.declared_at > epoch)
    }

    /// The closest reason that releases 0.1.0 and 0.1.1 understand.
    pub(crate) fn for_older_builds(&self) -> RejectReason {
        let initial_members = match self.relation {
            // They stop for it, and advise an empty directory and --join.
            ClusterRelation::Replaced => return RejectReason::Removed,
            // They log "--initial-cluster is {founders} there and … here", if it contains a comma.
            ClusterRelation::Predecessor => format!(
                "not the cause (that cluster was restored from a backup of this one, so stop one of the two): it is {}",
                self.initial_cluster
            ),
            ClusterRelation::Unknown => self.initial_cluster.clone(),
        };
        RejectReason::ForeignCluster { theirs: self.cluster, founders: Some(initial_members) }
    }
}
