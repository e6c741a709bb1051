//! Names the objects that the record of losses can list.

use coracle_store::ResourceType;
use minicbor::{Decode, Encode};

use crate::shared::names;
use crate::topic::SubscriptionName;
use crate::{queue, service, topic};

/// A resource type whose objects can be listed. Subscriptions belong to the topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Family {
    #[n(0)]
    Queues,
    #[n(1)]
    Topics,
    #[n(2)]
    Services,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Object {
    #[n(0)]
    Queue(#[n(0)] Box<str>),
    #[n(1)]
    Subscription(#[n(0)] SubscriptionName),
    #[n(2)]
    Service(#[n(0)] Box<str>),
}

impl Family {
    pub(super) const ALL: [Self; 3] = [Self::Queues, Self::Topics, Self::Services];

    /// Returns the family with this name in API paths.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        match name {
            queue::NAME => Some(Self::Queues),
            topic::NAME => Some(Self::Topics),
            service::NAME => Some(Self::Services),
            _ => None,
        }
    }

    #[must_use]
    pub fn resource_type(self) -> ResourceType {
        match self {
            Self::Queues => queue::RESOURCE_TYPE,
            Self::Topics => topic::RESOURCE_TYPE,
            Self::Services => service::RESOURCE_TYPE,
        }
    }
}

impl Object {
    #[must_use]
    pub fn family(&self) -> Family {
        match self {
            Self::Queue(_) => Family::Queues,
            Self::Subscription(_) => Family::Topics,
            Self::Service(_) => Family::Services,
        }
    }

    /// Encodes the resource type and the names, so that objects sort by them.
    pub(super) fn to_key(&self) -> Vec<u8> {
        let mut bytes = vec![self.family().resource_type().0];
        match self {
            Self::Queue(name) | Self::Service(name) => bytes.extend(names::encode(name)),
            Self::Subscription(SubscriptionName { subject, name }) => {
                bytes.extend(names::encode(subject));
                bytes.extend(names::encode(name));
            }
        }
        bytes
    }

    pub(super) fn from_key(bytes: &[u8]) -> Option<Self> {
        let (resource_type, rest) = bytes.split_first()?;
        let (first, rest) = names::split(rest)?;

        match ResourceType(*resource_type) {
            queue::RESOURCE_TYPE => Some(Self::Queue(first.into())),
            service::RESOURCE_TYPE => Some(Self::Service(first.into())),
            topic::RESOURCE_TYPE => {
                let (name, _) = names::split(rest)?;
                Some(Self::Subscription(SubscriptionName { subject: first.into(), name: name.into() }))
            }
            _ => None,
        }
    }
}
