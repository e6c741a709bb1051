//! Handles nodes of other clusters that respond at the addresses of this cluster's members.
//!
//! A node that has data of this cluster, or has met another member of it, assumes that the other node is
//! misconfigured: it logs a warning and continues. An initial member with neither may be the misconfigured one itself,
//! and stops when all other initial members reject it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::mem::{Discriminant, discriminant};

use crate::identity::Identity;
use crate::network::{Reject, Seldom};
use crate::types::{Member, NodeId};

/// Tracks the rejections by nodes of other clusters, and builds the messages that explain them.
pub struct Strangers {
    own: NodeId,
    /// The members that were configured when this node's data directory was created.
    members: BTreeMap<NodeId, Member>,
    founder: bool,
    /// The rejections that have been logged, by member and kind of reason.
    said: Seldom<(NodeId, Discriminant<Reject>)>,
}

impl Strangers {
    pub fn new(identity: &Identity) -> Self {
        Self {
            own: identity.node,
            members: identity.members.iter().cloned().collect(),
            founder: identity.founder,
            said: Seldom::default(),
        }
    }

    /// Returns the initial members in the format of `--initial-cluster`. Empty on a member that joined later.
    pub fn founders(&self) -> String {
        let members = self.members.values().filter(|_| self.founder);
        members.fold(String::new(), |mut list, member| {
            let comma = if list.is_empty() { "" } else { "," };
            let _ = write!(list, "{comma}{}={}", member.name, member.peer);
            list
        })
    }

    /// Describes a member for messages, with its name and address if they are known.
    pub fn name(&self, id: NodeId) -> String {
        match self.members.get(&id) {
            Some(member) => format!("member {id} ({} at {})", member.name, member.peer),
            None => format!("member {id}"),
        }
    }

    /// Records a rejection at the address of member `by`, and returns whether it should be logged. Repeats are
    /// throttled.
    pub fn is_news(&self, by: NodeId, reject: &Reject) -> bool {
        self.said.is_news((by, discriminant(reject)))
    }

    /// Handles a rejection by a node of another cluster. Returns the reason if this node must stop, which never
    /// happens if it is `at_home`: it has data or has met another member.
    pub fn foreign(&self, by: NodeId, reject: &Reject, at_home: bool) -> Option<String> {
        let (founders, is_restored) = match reject {
            Reject::ForeignCluster { founders, .. } => (founders.as_deref(), false),
            Reject::Restored(restored) => (Some(&*restored.founders), true),
            _ => return None,
        };
        // Both reasons count as one.
        let reject = &Reject::ForeignCluster { theirs: 0, founders: None };
        let is_news = self.is_news(by, reject);
        let has_same_list = founders.is_some_and(|theirs| theirs.is_empty() || theirs == self.founders());
        let differs = match (is_restored, has_same_list) {
            (true, true) => "it was restored in another attempt, or from a different file, or with a different --epoch or other options".into(),
            (true, false) => "it was created by a restore or recovery".into(),
            (false, _) => self.difference(founders),
        };
        let refused_by = |id: &NodeId| self.said.was_said(&(*id, discriminant(reject)));
        if !at_home && self.members.keys().all(|id| *id == self.own || refused_by(id)) {
            if is_restored {
                return Some(self.beside_restored(&self.name(by)));
            }
            return Some(format!(
                "all other initial members belong to another cluster; last rejected by {}: {differs}. Correct the configuration and start with an empty data directory. If the others were restored and this node has lost its disk since, {}",
                self.name(by),
                self.how_to_rejoin()
            ));
        }
        if is_news {
            tracing::warn!(
                "the node at the address of {} belongs to another cluster and is ignored: {differs}",
                self.name(by)
            );
        }
        None
    }

    /// Why an initial member without data stops when `member` belongs to a restored cluster.
    pub fn beside_restored(&self, member: &str) -> String {
        format!(
            "cannot bootstrap: this node has no data, and {member} belongs to a restored cluster. If this node has lost its disk, {}. If only some were restored and this node has never been a member, restore the same file with the same --epoch into an empty data directory",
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
    fn difference(&self, theirs: Option<&str>) -> String {
        let ours = self.founders();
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

    fn founder() -> Strangers {
        let member = |list: &str| {
            let (name, peer) = list.split_once('=').unwrap();
            Member { name: name.into(), peer: peer.into(), ..Member::default() }
        };
        let members = (1..).zip(LIST.split(',').map(member)).collect();
        Strangers::new(&Identity {
            format: 1,
            cluster: 7,
            node: 1,
            members,
            founder: true,
            votes: false,
            origin: 0,
            epoch: None,
        })
    }

    #[test]
    fn only_a_founder_that_all_others_refuse_stops() {
        let strangers = founder();
        let reject = Reject::ForeignCluster { theirs: 8, founders: None };
        assert_eq!(strangers.foreign(2, &reject, false), None);
        assert_eq!(strangers.foreign(2, &reject, false), None, "one of two");
        assert!(strangers.is_news(3, &Reject::WrongNode { theirs: 4 }));
        assert!(!strangers.is_news(3, &Reject::WrongNode { theirs: 4 }), "already logged");
        assert_eq!(strangers.foreign(3, &reject, true), None, "it has data");
        assert!(strangers.foreign(3, &reject, false).unwrap().contains("member 3 (c at h3:1)"));
    }

    #[test]
    fn what_differs_is_said() {
        let strangers = founder();
        assert_eq!(strangers.founders(), LIST);
        for (theirs, expected) in [
            (Some(LIST), "--cluster-token differs"),
            (Some("a=h1:1,b=h2:1"), "--initial-cluster is a=h1:1,b=h2:1 there and a=h1:1,b=h2:1,c=h3:1 here"),
            (Some("c=h3:1"), "without --initial-cluster"),
            (Some(""), "joined"),
            (None, "or --cluster-token"),
        ] {
            let said = strangers.difference(theirs);
            assert!(said.contains(expected), "{said}");
        }
    }
}
