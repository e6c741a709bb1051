//! The operations, events and rejections of the etcd v2 tree.

use coracle_store::{Millis, Timestamp, Value};
use minicbor::{Decode, Encode};

use super::Path;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Operation {
    #[n(0)]
    pub path: Path,
    #[n(1)]
    pub verb: TreeOperation,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum TreeOperation {
    /// Creates a node or replaces an existing value. Missing parent directories are created.
    #[n(0)]
    Set(#[n(0)] Write),
    /// Like `Set`, but only if the node does not exist.
    #[n(1)]
    Create(#[n(0)] Write),
    /// Creates a node in this directory, named after the index of the change.
    #[n(2)]
    Append(#[n(0)] Write),
    /// Changes the value and TTL of an existing node.
    #[n(3)]
    Update(#[n(0)] Write),
    #[n(4)]
    CompareAndSwap(#[n(0)] Write, #[n(1)] Compare),
    #[n(5)]
    Delete(#[n(0)] DeleteScope),
    #[n(6)]
    CompareAndDelete(#[n(0)] Compare),
}

impl TreeOperation {
    /// Returns the action of the event that this operation produces.
    #[must_use]
    pub fn action(&self) -> Action {
        match self {
            Self::Set(_) => Action::Set,
            Self::Create(_) | Self::Append(_) => Action::Create,
            Self::Update(_) => Action::Update,
            Self::CompareAndSwap(..) => Action::CompareAndSwap,
            Self::Delete(_) => Action::Delete,
            Self::CompareAndDelete(_) => Action::CompareAndDelete,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Write {
    #[n(0)]
    pub value: Value,
    /// Whether a created node is a directory, which has no value.
    #[n(1)]
    pub is_directory: bool,
    /// The new TTL. With `None` the node is permanent, even if it had a TTL before.
    #[n(2)]
    pub ttl: Option<Millis>,
    /// Refreshes the TTL of an existing node, keeping its value and notifying no watcher. Ignored by `Create` and
    /// `Append`.
    #[n(3)]
    pub is_refresh: bool,
}

/// The expected value and modification index of a compare-and-swap or compare-and-delete.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Compare {
    #[n(0)]
    pub value: Option<Value>,
    #[n(1)]
    pub modified: Option<u64>,
}

/// The most that a delete may remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum DeleteScope {
    #[n(0)]
    Value,
    #[n(1)]
    EmptyDirectory,
    #[n(2)]
    Tree,
}

/// A value or a directory. The fields that decide whether it is live come first, so they can be decoded without the
/// value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Node {
    /// The index at which the node was created. It is 0 for the root.
    #[n(0)]
    pub created: u64,
    #[n(1)]
    pub expires: Option<Timestamp>,
    /// The index at which the value was last set. For a directory, this equals `created`.
    #[n(2)]
    pub modified: u64,
    /// `None` for a directory.
    #[n(3)]
    pub value: Option<Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Action {
    #[n(0)]
    Set,
    #[n(1)]
    Create,
    #[n(2)]
    Update,
    #[n(3)]
    CompareAndSwap,
    #[n(4)]
    Delete,
    #[n(5)]
    CompareAndDelete,
    #[n(6)]
    Expire,
}

impl Action {
    /// The number of actions.
    pub const KINDS: usize = 7;

    /// Returns etcd's name for the action.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Create => "create",
            Self::Update => "update",
            Self::CompareAndSwap => "compareAndSwap",
            Self::Delete => "delete",
            Self::CompareAndDelete => "compareAndDelete",
            Self::Expire => "expire",
        }
    }
}

/// One change, as it is returned to the writer and sent to watchers. The fields that watchers filter on come first.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Event {
    #[n(0)]
    pub action: Action,
    #[n(1)]
    pub path: Path,
    /// Whether a directory was removed, with all of its contents.
    #[n(2)]
    pub ends_directory: bool,
    #[n(3)]
    pub index: u64,
    #[n(4)]
    pub time: Timestamp,
    /// The node after the change, or `None` if it was removed.
    #[n(5)]
    pub node: Option<Node>,
    #[n(6)]
    pub previous: Option<Node>,
}

pub type Outcome = Event;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Rejection {
    #[n(0)]
    pub reason: Reason,
    /// The current index at the time of the rejection.
    #[n(1)]
    pub index: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Reason {
    /// The topmost part of the path that does not exist.
    #[n(0)]
    NotFound(#[n(0)] Path),
    /// The comparison failed. Contains the expected and actual value, and the expected and actual index, where they
    /// differ.
    #[n(1)]
    Differs(#[n(0)] Option<(Value, Value)>, #[n(1)] Option<(u64, u64)>),
    #[n(2)]
    IsDirectory(#[n(0)] Path),
    /// A part of the path that must be a directory is a value.
    #[n(3)]
    NoDirectory(#[n(0)] Path),
    #[n(4)]
    Exists(#[n(0)] Path),
    #[n(5)]
    Root,
    #[n(6)]
    NotEmpty(#[n(0)] Path),
    /// The requested events are no longer kept. `oldest` is the oldest available index.
    #[n(7)]
    Cleared {
        #[n(0)]
        oldest: u64,
        #[n(1)]
        requested: u64,
    },
}
