//! Handles nodes of other clusters that respond at the addresses of this cluster's members.
//!
//! A node that has data of this cluster, or has met another member of it, assumes that the other node is
//! misconfigured: it logs a warning and continues. An initial member with neither may be the misconfigured one itself,
//! and stops when all other initial members reject it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::mem::{Discriminant, discriminant};

use crate::storage::identity::NodeIdentity;
use crate::transport::{KeyedLogThrottle, RejectReason};
use crate::types::{Member, NodeId};

/// Tracks the rejections by nodes of other clusters, and builds the messages that explain them.
pub struct ForeignClusters {
    own: NodeId,
    /// The members that were configured when this node's data directory was created.
    members: BTreeMap<NodeId, Member>,
    is_initial_member: bool,
    /// The rejections that have been logged, by member and kind of reason.
    logged: KeyedLogThrottle<(NodeId, Discriminant<RejectReason>)>,
}

impl ForeignClusters {
    pub fn new(identity: &NodeIdentity) -> Self {
        Self {
            own: identity.node,
            members: identity.members.iter().cloned().collect(),
            is_initial_member: identity.is_initial_member,
            logged: KeyedLogThrottle::default(),
        }
    }

    /// Returns the initial members in the format of `--initial-cluster`. Empty on a member that joined later.
    pub fn initial_cluster(&self) -> String {
        let members = self.members.values().filter(|_| self.is_initial_member);
        members.fold(String::new(), |mut list, member| {
            let comma = if list.is_empty() { "" } else { "," };
            let _ = write!(list, "{comma}{}={}", member.name, member.peer);
            list
        })
    }

    /// Describes a member for messages, with its name and address if they are known.
    pub fn describe_member(&self, id: NodeId) -> String {
        match self.members.get(&id) {
            Some(member) => format!("member {id} ({} at {})", member.name, member.peer),
            None => format!("member {id}"),
        }
    }

    /// Records a rejection at the address of member `by`, and returns whether it should be logged. Repeats are
    /// throttled.
    pub fn should_log(&self, by: NodeId, reject: &RejectReason) -> bool {
        self.logged.should_log((by, discriminant(reject)))
    }

    /// Handles a rejection by a node of another cluster. Returns the reason if this node must stop, which never
    /// happens if it is `at_home`: it has data or has met another member.
    pub fn handle_rejection(&self, by: NodeId, reject: &RejectReason, at_home: bool) -> Option<String> {
        let (initial_members, is_restored) = match reject {
            RejectReason::ForeignCluster { initial_members, .. } => (initial_members.as_deref(), false),
            RejectReason::Restored(restored) => (Some(&*restored.initial_cluster), true),
            _ => return None,
        };

        // Both reasons count as one.
        let reject = &RejectReason::ForeignCluster { theirs: 0, initial_members: None };
        let is_news = self.should_log(by, reject);

        let has_same_list =
            initial_members.is_some_and(|theirs| theirs.is_empty() || theirs == self.initial_cluster());
        let differs = match (is_restored, has_same_list) {
            (true, true) => "it was restored in another attempt, or from a different file, or with a different --epoch or other options".into(),
            (true, false) => "it was created by a restore or recovery".into(),
            (false, _) => self.describe_difference(initial_members),
        };

        let refused_by = |id: &NodeId| self.logged.was_logged(&(*id, discriminant(reject)));
        if !at_home && self.members.keys().all(|id| *id == self.own || refused_by(id)) {
            if is_restored {
                return Some(self.restored_cluster_message(&self.describe_member(by)));
            }
            return Some(format!(
                "all other initial members belong to another cluster; last rejected by {}: {differs}. Correct the configuration and start with an empty data directory. If the others were restored and this node has lost its disk since, {}",
                self.describe_member(by),
                self.how_to_rejoin()
            ));
        }

        if is_news {
            tracing::warn!(
                "the node at the address of {} belongs to another cluster and is ignored: {differs}",
                self.describe_member(by)
            );
        }
        None
    }

    /// Why an initial member without data stops when `member` belongs to a restored cluster.
    pub fn restored_cluster_message(&self, member: &str) -> String {
        format!(
            "cannot bootstrap: this node has no data, and {member} belongs to a restored cluster. If this node has lost its disk, {}. If only some members were restored and this node has never been a member, restore the same file with the same --epoch into an empty data directory",
            self.how_to_rejoin()
        )
    }

    fn how_to_rejoin(&self) -> String {
        let name = self.members.get(&self.own).map_or("NAME", |own| &own.name);
        format!(
            "run `coracle cluster replace {name}` if the cluster lists it, and start this node with --join instead of --initial-cluster"
        )
    }

    /// Describes how the other node's bootstrap configuration differs from this node's.
    fn describe_difference(&self, theirs: Option<&str>) -> String {
        let ours = self.initial_cluster();
        match theirs {
            None => "--initial-cluster or --cluster-token differ".into(),
            Some("") => "it has joined that cluster".into(),
            Some(theirs) if theirs == ours => "--cluster-token differs, or only some members were restored, or they were restored with different files or --epoch values; --initial-cluster is the same".into(),
            Some(theirs) if !theirs.contains(',') => {
                format!(
                    "its cluster was bootstrapped with one member ({theirs}), which was started without --initial-cluster or restored by an older version"
                )
            }
            Some(theirs) => format!("--initial-cluster is {theirs} there and {ours} here"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "a=h1:1,b=h2:1,c=h3:1";

    fn initial_member() -> ForeignClusters {
        let member = |list: &str| {
            let (name, peer) = list.split_once('=').unwrap();
            Member { name: name.into(), peer: peer.into(), ..Member::default() }
        };
        let members = (1..).zip(LIST.split(',').map(member)).collect();
        ForeignClusters::new(&NodeIdentity {
            format: 1,
            cluster: 7,
            node: 1,
            members,
            is_initial_member: true,
            ..NodeIdentity::default()
        })
    }

    #[test]
    fn initial_member_stops_only_if_all_others_reject_it() {
        let foreign_clusters = initial_member();
        let reject = RejectReason::ForeignCluster { theirs: 8, initial_members: None };
        assert_eq!(foreign_clusters.handle_rejection(2, &reject, false), None);
        assert_eq!(foreign_clusters.handle_rejection(2, &reject, false), None, "one of two");
        assert!(foreign_clusters.should_log(3, &RejectReason::WrongNode { theirs: 4 }));
        assert!(!foreign_clusters.should_log(3, &RejectReason::WrongNode { theirs: 4 }), "already logged");
        assert_eq!(foreign_clusters.handle_rejection(3, &reject, true), None, "it has data");
        assert!(
            foreign_clusters.handle_rejection(3, &reject, false).unwrap().contains("member 3 (c at h3:1)")
        );
    }

    #[test]
    fn message_names_the_differing_flag() {
        let foreign_clusters = initial_member();
        assert_eq!(foreign_clusters.initial_cluster(), LIST);
        for (theirs, expected) in [
            (Some(LIST), "--cluster-token differs"),
            (Some("a=h1:1,b=h2:1"), "--initial-cluster is a=h1:1,b=h2:1 there and a=h1:1,b=h2:1,c=h3:1 here"),
            (Some("c=h3:1"), "without --initial-cluster"),
            (Some(""), "joined"),
            (None, "or --cluster-token"),
        ] {
            let message = foreign_clusters.describe_difference(theirs);
            assert!(message.contains(expected), "{message}");
        }
    }
}
