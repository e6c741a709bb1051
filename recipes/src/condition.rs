//! Defines the conditions that recipes add to guards and transactions.

use coracle_store::command::{Comparison, Condition as StoreCondition};
use coracle_store::{Key, Revision};
use minicbor::{Decode, Encode};

use crate::encoded;

/// A condition on a recipe's state, used by `If-Held` and by transactions.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Condition {
    /// `locks/NAME; token=N`: the fencing token belongs to a current hold of the lock.
    #[n(0)]
    LockHeld(#[n(0)] Box<str>, #[n(1)] Revision),
    /// `semaphores/NAME; token=N`: the fencing token belongs to a current hold of permits.
    #[n(1)]
    PermitsHeld(#[n(0)] Box<str>, #[n(1)] Revision),
    /// `elections/NAME; token=N`: the fencing token belongs to the current term.
    #[n(2)]
    IsLeader(#[n(0)] Box<str>, #[n(1)] Revision),
    /// The counter's value compares to the number in the given way. A counter that was never written is 0.
    #[n(8)]
    Counter {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        comparison: Comparison,
        #[n(2)]
        than: i64,
    },
    /// The lock, semaphore or election with this resource type and name exists. Requires feature level 4.
    #[n(9)]
    Exists {
        #[n(0)]
        resource_type: Box<str>,
        #[n(1)]
        name: Box<str>,
    },
    /// No current hold of the lock has a greater fencing token. Requires feature level 7.
    #[n(10)]
    LockTokensUpTo(#[n(0)] Box<str>, #[n(1)] Revision),
    /// The key with an object's settings was last written at this revision, or is absent if that is 0. Requires feature
    /// level 13.
    #[n(11)]
    Unchanged(#[n(0)] Key, #[n(1)] Revision),
}

impl Condition {
    /// # Errors
    /// Fails if the bytes are not a condition that this version knows.
    pub fn decode(bytes: &[u8]) -> Result<Self, minicbor::decode::Error> {
        minicbor::decode(bytes)
    }

    /// Wraps the condition as a store condition.
    #[must_use]
    pub fn encode(&self) -> StoreCondition {
        StoreCondition::Program(encoded(self).into())
    }
}
