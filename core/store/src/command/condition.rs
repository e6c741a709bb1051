//! Defines the conditions of guards and transactions.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use crate::ids::{Key, Revision, SessionId, Value};

/// A predicate on the store. It is evaluated at apply time, before the entry's own changes.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Condition {
    /// The key exists (or not).
    #[n(0)]
    Exists {
        #[n(0)]
        key: Key,
        #[n(1)]
        exists: bool,
    },
    /// `mod_revision` compared with a number; an absent key has 0.
    #[n(1)]
    ModRevision {
        #[n(0)]
        key: Key,
        #[n(1)]
        comparison: Comparison,
        #[n(2)]
        than: Revision,
    },
    #[n(2)]
    CreateRevision {
        #[n(0)]
        key: Key,
        #[n(1)]
        comparison: Comparison,
        #[n(2)]
        than: Revision,
    },
    /// `version` compared with a number; an absent key has 0.
    #[n(3)]
    Version {
        #[n(0)]
        key: Key,
        #[n(1)]
        comparison: Comparison,
        #[n(2)]
        than: u64,
    },
    /// The value, compared bytewise. False for an absent key.
    #[n(4)]
    Value {
        #[n(0)]
        key: Key,
        #[n(1)]
        comparison: Comparison,
        #[n(2)]
        than: Value,
    },
    /// The session is alive.
    #[n(5)]
    Alive(#[n(0)] SessionId),
    /// A recipe's condition in the program's encoding, for example that a fencing token still holds a lock.
    #[n(6)]
    Program(#[n(0)] ByteVec),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Comparison {
    #[n(0)]
    Equal,
    #[n(1)]
    NotEqual,
    #[n(2)]
    Less,
    #[n(3)]
    Greater,
}
