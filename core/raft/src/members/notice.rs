//! A member's announcement of its addresses. It is signed with the member's key, so that any other member can relay it.
//!
//! The later of two notices wins.

use coracle_store::Timestamp;
use minicbor::{Decode, Encode};

use crate::key::{Key, PublicKey, Signature, signed};
use crate::types::{Member, NodeId};
use crate::world::wall;

/// A signed announcement of a member's peer address and client URL.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Notice {
    #[n(0)]
    pub id: NodeId,
    /// `host:port` that peers dial.
    #[n(1)]
    pub peer: String,
    /// Base URL that clients use.
    #[n(2)]
    pub client: String,
    #[n(3)]
    pub since: Timestamp,
    #[n(4)]
    pub key: PublicKey,
    #[n(5)]
    signature: Signature,
}

impl Notice {
    /// Creates and signs a notice with the current time, or just after `before` if that is later.
    pub fn sign(
        key: &Key,
        cluster: u128,
        id: NodeId,
        (peer, client): (String, String),
        before: Option<Timestamp>,
    ) -> Self {
        let since = before.map_or(wall(), |before| wall().max(Timestamp(before.0 + 1)));
        let unsigned = Self { id, peer, client, since, key: key.public(), signature: [0; 64].into() };
        unsigned.signed(key, cluster)
    }

    /// Re-signs the notice with a time just after `before`, so that it overrides no notice issued since then.
    pub fn backdated(self, key: &Key, cluster: u128, before: Option<Timestamp>) -> Self {
        Self { since: Timestamp(before.map_or(0, |before| before.0) + 1), ..self }.signed(key, cluster)
    }

    fn signed(self, key: &Key, cluster: u128) -> Self {
        Self { signature: key.sign(&self.text(cluster)), ..self }
    }

    fn text(&self, cluster: u128) -> Vec<u8> {
        let Self { id, peer, client, since, .. } = self;
        format!("coracle member {cluster:032x} {id} {}\n{peer}\n{client}", since.0).into()
    }

    /// Returns whether this member signed the notice. If the member has no recorded key yet, the notice's key is
    /// trusted.
    pub fn is_of(&self, member: &Member, cluster: u128) -> bool {
        member.key.is_none_or(|key| key == self.key)
            && signed(&self.key, &self.text(cluster), &self.signature)
    }

    /// Returns the member with this notice applied, or `None` if the notice is outdated or changes nothing.
    pub fn changes(&self, member: &Member) -> Option<Member> {
        let (peer, client) = (self.peer.clone(), self.client.clone());
        let now =
            Member { peer, client, key: Some(self.key), since: Some(self.since), name: member.name.clone() };
        let says_the_same = (&now.peer, &now.client, &now.key) == (&member.peer, &member.client, &member.key);
        (!says_the_same && member.since < now.since).then_some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_member_itself_says_where_it_is_and_the_latest_counts() {
        let (own, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (own, other) = (Key::of(own.path()).unwrap(), Key::of(other.path()).unwrap());
        let said = |key: &Key, peer: &str, before| {
            Notice::sign(key, 7, 2, (peer.to_owned(), "http://h".to_owned()), before)
        };
        let founder = Member::new("n2", "old:1", "");
        let notice = said(&own, "new:1", None);
        assert!(notice.is_of(&founder, 7), "no key is recorded yet");
        assert!(!notice.is_of(&founder, 8), "signed for another cluster");
        let known = notice.changes(&founder).expect("the notice changes the member");
        assert_eq!((known.peer.as_str(), known.name.as_str()), ("new:1", "n2"));
        assert_eq!(notice.changes(&known), None);
        assert!(!said(&other, "new:2", Some(notice.since)).is_of(&known, 7), "signed with another key");
        assert!(!Notice { peer: "new:2".into(), ..notice.clone() }.is_of(&known, 7), "changed on the way");
        let later = said(&own, "new:2", Some(notice.since));
        assert!(later.is_of(&known, 7));
        let moved = later.changes(&known).expect("the notice changes the member");
        assert_eq!(notice.changes(&moved), None, "an old notice that is passed on");
    }
}
