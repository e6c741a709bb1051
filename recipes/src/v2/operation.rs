//! What is asked of the tree, and what it answers.

use coracle_store::{Millis, Timestamp, Value};
use minicbor::{Decode, Encode};

use super::Path;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Operation {
    #[n(0)]
    pub path: Path,
    #[n(1)]
    pub verb: Verb,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Verb {
    /// Make a new node, also in place of a value. The directories above it are made if they are not there.
    #[n(0)]
    Set(#[n(0)] Write),
    /// The same where nothing is.
    #[n(1)]
    Create(#[n(0)] Write),
    /// Create one in this directory that is named by its index.
    #[n(2)]
    Append(#[n(0)] Write),
    /// Give a node that is there another value and ttl.
    #[n(3)]
    Update(#[n(0)] Write),
    #[n(4)]
    CompareAndSwap(#[n(0)] Write, #[n(1)] Compare),
    #[n(5)]
    Delete(#[n(0)] Removal),
    #[n(6)]
    CompareAndDelete(#[n(0)] Compare),
}

impl Verb {
    /// Of the event that it makes.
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
    /// A node that is made is a directory, and has no value.
    #[n(1)]
    pub is_directory: bool,
    /// Without one it stays, whatever ttl it had.
    #[n(2)]
    pub ttl: Option<Millis>,
    /// The node is there and keeps its value; nobody who waits is told. Means nothing to what only creates.
    #[n(3)]
    pub is_refresh: bool,
}

/// What a value must be for it to be changed.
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
pub enum Removal {
    #[n(0)]
    Value,
    #[n(1)]
    EmptyDirectory,
    #[n(2)]
    Tree,
}

/// A value or a directory. What says whether it lives comes first, so that it is read without the value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Node {
    /// The index that made it; 0 of the root.
    #[n(0)]
    pub created: u64,
    #[n(1)]
    pub expires: Option<Timestamp>,
    /// The index that gave it its value; of a directory the one that made it.
    #[n(2)]
    pub modified: u64,
    /// A directory has none.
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
    /// How many there are.
    pub const KINDS: usize = 7;

    /// As etcd says it.
    #[must_use]
    pub fn word(self) -> &'static str {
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

/// One change: the answer to who asked for it, and what those are told who wait. What says whom it concerns comes first.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Event {
    #[n(0)]
    pub action: Action,
    #[n(1)]
    pub path: Path,
    /// A directory is gone, with all that was in it.
    #[n(2)]
    pub ends_directory: bool,
    #[n(3)]
    pub index: u64,
    #[n(4)]
    pub time: Timestamp,
    /// `None`: it is gone.
    #[n(5)]
    pub node: Option<Node>,
    #[n(6)]
    pub previous: Option<Node>,
}

pub type Outcome = Event;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Refusal {
    #[n(0)]
    pub reason: Reason,
    /// The newest, when it was refused.
    #[n(1)]
    pub index: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Reason {
    /// The first on the way that is not there.
    #[n(0)]
    NotFound(#[n(0)] Path),
    /// Of the value and of the index, where they differ: what was expected, and what is.
    #[n(1)]
    Differs(#[n(0)] Option<(Value, Value)>, #[n(1)] Option<(u64, u64)>),
    #[n(2)]
    IsDirectory(#[n(0)] Path),
    /// The value that is in the way.
    #[n(3)]
    NoDirectory(#[n(0)] Path),
    #[n(4)]
    Exists(#[n(0)] Path),
    #[n(5)]
    Root,
    #[n(6)]
    NotEmpty(#[n(0)] Path),
    /// The oldest index whose event is kept, and the one that was asked for.
    #[n(7)]
    Cleared(#[n(0)] u64, #[n(1)] u64),
}
