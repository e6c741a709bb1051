//! The gossip that members exchange. `membership::gossip` sends and processes it.

use coracle_store::Incarnation;
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};

use crate::messages::notice::AddressNotice;
use crate::types::{NodeId, PublicKey};

/// One gossip message. Requests and responses have the same form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Gossip {
    #[n(0)]
    pub notices: Vec<AddressNotice>,
    /// The highest committed log index that each member has acknowledged.
    #[n(1)]
    pub acknowledged: Vec<(NodeId, u64)>,
    /// The keys of the initial members. They differ if the same cluster ID was bootstrapped a second time.
    #[n(2)]
    pub initial_member_keys: Vec<(NodeId, PublicKey)>,
    /// Whether the sender has a leader.
    #[n(3)]
    pub has_leader: bool,
    /// The sender.
    #[n(4)]
    pub from: NodeId,
    /// The address at which the sender has reached the recipient.
    #[n(5)]
    pub reached_at: Option<String>,
    /// A cluster that replaces this one, while the sender decides about it or stops for it.
    #[n(6)]
    pub successor: Option<Successor>,
    /// The IP addresses of the sender and of the members that it is connected to, for when DNS is out of date.
    #[n(7)]
    pub hints: Option<Vec<(NodeId, String)>>,
}

/// A cluster that was created from the data of this one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Successor {
    #[n(0)]
    cluster: ByteArray<16>,
    #[n(1)]
    pub is_declared: bool,
    /// The member at whose address it responded, for use in messages.
    #[n(2)]
    pub member: String,
    /// The incarnation that it replaces, if it names one. A member that does not know its own incarnation yet may
    /// gossip a successor that the others can rule out.
    #[n(3)]
    pub replaces: Option<Incarnation>,
}

impl Successor {
    pub fn new(cluster: u128, is_declared: bool, member: String, replaces: Option<Incarnation>) -> Self {
        Self { cluster: cluster.to_be_bytes().into(), is_declared, member, replaces }
    }

    pub fn cluster(&self) -> u128 {
        u128::from_be_bytes(*self.cluster)
    }
}
