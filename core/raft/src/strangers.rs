//! Nodes of other clusters that answer at the addresses of members.
//!
//! One of them is the trouble of the member whose address it has: who has data of this cluster, or has met another member
//! of it, goes on and warns. A founder with neither may itself be the one that was told something else, and is when all
//! others refuse it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::mem::{Discriminant, discriminant};

use crate::identity::Identity;
use crate::network::{Reject, Seldom};
use crate::types::{Member, NodeId};

pub struct Strangers {
    own: NodeId,
    /// As this node was told when its data directory was made.
    members: BTreeMap<NodeId, Member>,
    founder: bool,
    /// At whose address we were refused and why, and that it was said.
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

    /// The founders as `--initial-cluster` lists them; empty for a member that joined.
    pub fn founders(&self) -> String {
        let members = self.members.values().filter(|_| self.founder);
        members.fold(String::new(), |mut list, member| {
            let comma = if list.is_empty() { "" } else { "," };
            let _ = write!(list, "{comma}{}={}", member.name, member.peer);
            list
        })
    }

    /// A member as people know it.
    pub fn name(&self, id: NodeId) -> String {
        match self.members.get(&id) {
            Some(member) => format!("member {id} ({} at {})", member.name, member.peer),
            None => format!("member {id}"),
        }
    }

    /// We were refused at the address of member `by`. True: people should hear of it, which is not each time.
    pub fn is_news(&self, by: NodeId, reject: &Reject) -> bool {
        self.said.is_news((by, discriminant(reject)))
    }

    /// The same by a member of another cluster, which was told of these founders. Answers why this node has to stop, if
    /// it has: never one that is `at_home` in its cluster.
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
            (true, true) => "it was restored in another attempt, or not from one file with one --epoch and the same options".into(),
            (true, false) => "it was created by a restore or recovery".into(),
            (false, _) => self.difference(founders),
        };
        let refused_by = |id: &NodeId| self.said.was_said(&(*id, discriminant(reject)));
        if !at_home && self.members.keys().all(|id| *id == self.own || refused_by(id)) {
            if is_restored {
                return Some(self.beside_restored(&self.name(by)));
            }
            return Some(format!(
                "all other founders belong to another cluster, last refused by {}: {differs}. Correct it and start with an empty data directory. If the others were restored and this node has lost its disk since, {}",
                self.name(by),
                self.how_to_rejoin()
            ));
        }
        if is_news {
            tracing::warn!(
                "who answers as {} belongs to another cluster, and is left alone: {differs}",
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

    /// What they were told and we were not.
    fn difference(&self, theirs: Option<&str>) -> String {
        let ours = self.founders();
        match theirs {
            None => "--initial-cluster or --cluster-token differ".into(),
            Some("") => "it has joined that cluster".into(),
            Some(theirs) if theirs == ours => "--cluster-token differs, or only some were restored, or not from one file with one --epoch; --initial-cluster is the same".into(),
            Some(theirs) if !theirs.contains(',') => {
                format!(
                    "its cluster began with one member ({theirs}), which was started without --initial-cluster or restored by an older version"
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
        assert!(!strangers.is_news(3, &Reject::WrongNode { theirs: 4 }), "said already");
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
