//! The value of the `Coracle-Cluster` header.

use std::fmt;
use std::str::FromStr;

/// Identifies the cluster that a node belongs to. Written as `CLUSTER_ID; epoch=N; incarnation=ID`, with 32 and 16 hex
/// digits for the ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ClusterIdentity {
    /// The cluster's ID.
    pub cluster_id: u128,
    /// When the cluster was last restored, in seconds since 1970; 0 if never.
    pub epoch: u64,
    /// Differs for each bootstrap, restore and recovery. `None` until the node has learned
    /// it.
    pub incarnation: Option<u64>,
}

impl ClusterIdentity {
    /// The name of the header.
    pub const HEADER: &str = "coracle-cluster";

    #[must_use]
    pub fn new(cluster_id: u128, epoch: u64, incarnation: Option<u64>) -> Self {
        Self { cluster_id, epoch, incarnation }
    }

    /// Whether the two are certainly different clusters. The epoch does not count: a node that is still joining has
    /// none.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.cluster_id != other.cluster_id
            || self.incarnation.zip(other.incarnation).is_some_and(|(a, b)| a != b)
    }
}

impl fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}; epoch={}", self.cluster_id, self.epoch)?;
        self.incarnation.map_or(Ok(()), |incarnation| write!(f, "; incarnation={incarnation:016x}"))
    }
}

/// The error for text that is not a valid [`ClusterIdentity`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct InvalidClusterIdentity;

impl fmt::Display for InvalidClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "not a cluster identity: send the value of a Coracle-Cluster response header, or a cluster id",
        )
    }
}

impl std::error::Error for InvalidClusterIdentity {}

impl FromStr for ClusterIdentity {
    type Err = InvalidClusterIdentity;

    /// Parameters are optional, and unknown ones are ignored.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = |_| InvalidClusterIdentity;
        let mut parts = text.split(';').map(str::trim);
        let id = parts.next().filter(|id| id.len() == 32).ok_or(InvalidClusterIdentity)?;
        let mut identity = Self::new(u128::from_str_radix(id, 16).map_err(invalid)?, 0, None);
        for parameter in parts.filter_map(|part| part.split_once('=')) {
            match parameter {
                ("epoch", epoch) => identity.epoch = epoch.parse().map_err(invalid)?,
                ("incarnation", id) => {
                    identity.incarnation = Some(u64::from_str_radix(id, 16).map_err(invalid)?);
                }
                _ => {}
            }
        }
        Ok(identity)
    }
}
