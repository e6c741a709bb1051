//! Defines records (the state of a key), events (a modification of one key) and changes (all events of a revision).

use std::sync::Arc;

use minicbor::{Decode, Encode};

use crate::command::Principal;
use crate::ids::{Key, Revision, SessionId, Timestamp, Value};
use crate::mvcc::annotations::{Annotations, Explanation};
use crate::trace::Trace;

/// The stored state of one key.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Record {
    #[n(0)]
    pub value: Value,
    #[n(1)]
    pub content_type: ContentType,
    /// The revision of the put that created the key. A put after a delete creates it again.
    #[n(2)]
    pub create_revision: Revision,
    /// Revision of the last change.
    #[n(3)]
    pub mod_revision: Revision,
    /// Changes since creation, starting at 1.
    #[n(4)]
    pub version: u64,
    /// The session that the key is attached to, and ends with.
    #[n(5)]
    pub session: Option<SessionId>,
}

impl Record {
    /// Returns whether this is the record of an etcd lease, which is the only kind that has no revision.
    #[must_use]
    pub fn is_lease(&self) -> bool {
        self.mod_revision == Revision(0)
    }
}

/// The media type of a value. It is kept small because every key has one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub enum ContentType {
    /// `text/plain; charset=utf-8`
    #[n(0)]
    Text,
    /// `application/octet-stream`; also the state of recipes.
    #[default]
    #[n(1)]
    Binary,
    /// `application/json`
    #[n(2)]
    Json,
    /// Any other type, as the writer gave it (at most 255 bytes, checked by the server). It is boxed twice because few
    /// keys use it, and a thin pointer is half the size of a `Box<str>`.
    #[n(3)]
    Other(#[n(0)] Box<Box<str>>),
}

impl ContentType {
    /// Returns the length of a custom type's name, or 0 for a built-in type.
    pub(crate) fn name_bytes(&self) -> usize {
        if let Self::Other(name) = self { name.len() } else { 0 }
    }
}

/// Why an event happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Cause {
    /// A command wrote, deleted, acquired or released it.
    #[n(0)]
    Command,
    /// The key's session expired.
    #[n(1)]
    SessionExpired,
    /// The session the key belonged to was closed by its owner.
    #[n(2)]
    SessionClosed,
    /// It was taken from a live session, for example because an operator broke the hold.
    #[n(3)]
    Broken,
}

/// The modification of one key in one revision. There is at most one event per key and revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub key: Key,
    /// The new state; `None` means the key was deleted.
    pub record: Option<Arc<Record>>,
    /// The state before this revision; `None` means the key did not exist.
    pub previous: Option<Arc<Record>>,
    pub cause: Cause,
}

/// Everything that one entry changed. Watches never split it. Events are in the order in which their keys were first
/// modified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub revision: Revision,
    /// Log time of the entry.
    pub time: Timestamp,
    pub events: Box<[Event]>,
    /// The trace context of the request. It is not stored in any row, so replicas may differ in it.
    pub trace: Option<Box<Trace>>,
    /// See [`Self::author`] and [`Self::explanation`].
    pub annotations: Option<Arc<Annotations>>,
}

impl Change {
    /// Returns the size of the change for the history limits.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.events.iter().map(crate::mvcc::history::event_bytes).sum::<usize>() + self.annotation_bytes()
    }

    /// Returns the user or token whose request made the change. It is `None` if the cluster made the change by itself,
    /// if the client was anonymous, and below feature level 7.
    #[must_use]
    pub fn author(&self) -> Option<&Principal> {
        self.annotations.as_ref()?.author.as_ref()
    }

    /// Returns what a recipe recorded with [`crate::Txn::explain`] about the event at `position`.
    #[must_use]
    pub fn explanation(&self, position: usize) -> Option<&Explanation> {
        self.annotations.as_ref()?.explanation(position)
    }

    pub(crate) fn annotation_bytes(&self) -> usize {
        self.annotations.as_ref().map_or(0, |annotations| annotations.bytes())
    }
}
