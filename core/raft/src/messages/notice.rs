//! A member's announcement of its addresses. It is signed with the member's key, so that any other member can relay it.
//!
//! The later of two notices wins.

use coracle_store::Timestamp;
use minicbor::{Decode, Encode};

use crate::runtime::wall_clock;
use crate::storage::member_key::{MemberKey, Signature, verify_signature};
use crate::types::{Member, NodeId, PublicKey};

/// A signed announcement of a member's peer address and client URL.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AddressNotice {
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

impl AddressNotice {
    /// Creates and signs a notice with the current time, or just after `before` if that is later.
    pub fn sign(
        key: &MemberKey,
        cluster: u128,
        id: NodeId,
        (peer, client): (String, String),
        before: Option<Timestamp>,
    ) -> Self {
        let since = before.map_or(wall_clock(), |before| wall_clock().max(Timestamp(before.0 + 1)));
        let unsigned = Self { id, peer, client, since, key: key.public(), signature: [0; 64].into() };
        unsigned.signed(key, cluster)
    }

    /// Re-signs the notice with a time just after `before`, so that it overrides no notice issued since then.
    pub fn backdated(self, key: &MemberKey, cluster: u128, before: Option<Timestamp>) -> Self {
        Self { since: Timestamp(before.map_or(0, |before| before.0) + 1), ..self }.signed(key, cluster)
    }

    fn signed(self, key: &MemberKey, cluster: u128) -> Self {
        Self { signature: key.sign(&self.signed_bytes(cluster)), ..self }
    }

    fn signed_bytes(&self, cluster: u128) -> Vec<u8> {
        let Self { id, peer, client, since, .. } = self;
        format!("coracle member {cluster:032x} {id} {}\n{peer}\n{client}", since.0).into()
    }

    /// Returns whether this member signed the notice. If the member has no recorded key yet, the notice's key is
    /// trusted.
    pub fn is_signed_by(&self, member: &Member, cluster: u128) -> bool {
        member.key.is_none_or(|key| key == self.key)
            && verify_signature(&self.key, &self.signed_bytes(cluster), &self.signature)
    }

    /// Returns the member with this notice applied, or `None` if the notice is outdated or changes nothing.
    pub fn updated_member(&self, member: &Member) -> Option<Member> {
        let peer = self.peer.clone();
        let client = self.client.clone();
        let now = Member { peer, client, key: Some(self.key), since: Some(self.since), ..member.clone() };
        let says_the_same = (&now.peer, &now.client, &now.key) == (&member.peer, &member.client, &member.key);
        (!says_the_same && member.since < now.since).then_some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_signature_is_accepted_and_latest_notice_wins() {
        let own = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let own = MemberKey::read_or_generate(own.path()).unwrap();
        let other = MemberKey::read_or_generate(other.path()).unwrap();
        let sign = |key: &MemberKey, peer: &str, before| {
            AddressNotice::sign(key, 7, 2, (peer.to_owned(), "http://h".to_owned()), before)
        };
        let founder = Member::new("n2", "old:1", "");
        let notice = sign(&own, "new:1", None);
        assert!(notice.is_signed_by(&founder, 7), "no key is recorded yet");
        assert!(!notice.is_signed_by(&founder, 8), "signed for another cluster");
        let known = notice.updated_member(&founder).expect("the notice changes the member");
        assert_eq!((known.peer.as_str(), known.name.as_str()), ("new:1", "n2"));
        assert_eq!(notice.updated_member(&known), None);
        assert!(
            !sign(&other, "new:2", Some(notice.since)).is_signed_by(&known, 7),
            "signed with another key"
        );
        assert!(
            !AddressNotice { peer: "new:2".into(), ..notice.clone() }.is_signed_by(&known, 7),
            "changed on the way"
        );
        let later = sign(&own, "new:2", Some(notice.since));
        assert!(later.is_signed_by(&known, 7));
        let moved = later.updated_member(&known).expect("the notice changes the member");
        assert_eq!(notice.updated_member(&moved), None, "an old notice that is passed on");
    }
}
