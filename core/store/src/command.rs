//! Defines the commands that can enter the log, and their binary encoding.
//!
//! Fields are numbered (CBOR arrays with indices). Later versions add numbers and never reuse one, so an old entry
//! always decodes. The first byte of an encoded command is [`FORMAT`].

mod condition;
mod drains;
pub mod reply;

use std::sync::Arc;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

pub use self::condition::{Comparison, Condition};
use crate::auth;
use crate::cbor;
use crate::deadline::Deadline;
use crate::etcd;
use crate::feature_level::FeatureLevel;
use crate::ids::{Incarnation, Key, Millis, Revision, SessionId, Value};
use crate::mvcc::record::ContentType;
use crate::restore::epoch::Epoch;
use crate::session::claim::ClaimCommand;
use crate::trace::Trace;
use crate::versions::VersionCommand;

/// Format version written before each encoded command.
pub const FORMAT: u8 = 1;

/// The identity of a caller: `user:NAME`, `token:NAME`, `cluster`, or the name of an anonymous client.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Principal(pub Arc<str>);

impl<C> Encode<C> for Principal {
    fn encode<W: minicbor::encode::Write>(
        &self,
        e: &mut minicbor::Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        e.str(&self.0)?.ok()
    }
}

impl<'b, C> Decode<'b, C> for Principal {
    fn decode(d: &mut minicbor::Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        Ok(Self(d.str()?.into()))
    }
}

/// One entry of the log, as the server proposes it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Command {
    #[n(0)]
    pub principal: Principal,
    /// If set, a retry returns the first reply and changes nothing.
    #[n(1)]
    pub idempotency: Option<IdempotencyKey>,
    /// Conditions that must all be true at apply time (`If-Held`). Otherwise the command is rejected and changes
    /// nothing.
    #[n(2)]
    pub guards: Vec<Condition>,
    #[n(3)]
    pub action: Action,
}

/// An idempotency key, which identifies one logical call across its retries.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct IdempotencyKey {
    /// 1..=255 bytes.
    #[n(0)]
    pub key: Box<str>,
    /// The server's hash of the request (method, path, parameters, body). Reusing the key with a different fingerprint
    /// is rejected.
    #[n(1)]
    pub fingerprint: u64,
}

/// What a command does.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Action {
    /// Nothing. Used to probe the log.
    #[n(0)]
    Noop,
    /// One operation.
    #[n(1)]
    One(#[n(0)] Operation),
    /// Runs `then` if all conditions are true, and `otherwise` if not. The chosen branch is atomic.
    #[n(2)]
    Transaction(#[n(0)] Transaction),
    /// Proposed by the leader: end these sessions, each only if it still has the given generation.
    #[n(3)]
    Expire(#[n(0)] Vec<Expiry>),
    /// Proposed by the leader: compact the history up to and including this revision. One entry removes at most
    /// [`crate::limits::COMPACT_BATCH`] changes.
    #[n(4)]
    Compact(#[n(0)] Revision),
    /// Proposed by the leader or an operator: replace the replicated settings.
    #[n(5)]
    Configure(#[n(0)] Settings),
    /// Proposed by the leader: run the timers that are due by this entry's log time. See [`crate::Store::due`].
    #[n(6)]
    Advance,
    /// Proposed by the leader: mark the first sessions as suspect, each only if it still has the given generation,
    /// because they were not renewed for two thirds of their TTL. Clear the mark on the second, which were renewed.
    #[n(7)]
    MarkSuspect(#[n(0)] Vec<Expiry>, #[n(1)] Vec<SessionId>),
    /// Proposed by the leader: apply later entries at this feature level. A level below the current one has no effect.
    /// A node that does not support the level stops.
    #[n(8)]
    RaiseLevel(#[n(0)] FeatureLevel),
    /// One step of a claim, with its operation. Requires feature level 3.
    #[n(9)]
    Claim(#[n(0)] Box<ClaimCommand>),
    /// A request from an etcd client. Requires feature level 5.
    #[n(10)]
    Etcd(#[n(0)] etcd::EtcdCommand),
    /// Changes to roles, users and tokens. Requires feature level 6.
    #[n(11)]
    Auth(#[n(0)] Vec<auth::AuthChange>),
    /// A node cleans up after a caller, regardless of the caller's current permissions. Requires feature level 6.
    #[n(12)]
    Cleanup(#[n(0)] Box<Action>),
    /// Run the action only if this credential still authenticates the principal. Requires feature level 6.
    #[n(13)]
    WithCredential(#[n(0)] auth::CredentialId, #[n(1)] Box<Action>),
    /// Proposed by the leader: set [`crate::Store::incarnation`], unless it is set already. Requires feature level 7.
    #[n(14)]
    SetIncarnation(#[n(0)] Incarnation),
    /// Proposed by the leader: begin the epoch of a restored state, unless it has begun. Requires feature level 7.
    #[n(15)]
    BeginEpoch(#[n(0)] Epoch),
    /// A change to the versions of keys, or a rollback. Requires feature level 8.
    #[n(16)]
    Versions(#[n(0)] Box<VersionCommand>),
    /// Run the action, and store this comment with the versions that it records. It goes inside
    /// [`Self::WithCredential`]. Requires feature level 8.
    #[n(17)]
    WithComment(#[n(0)] Box<str>, #[n(1)] Box<Action>),
    /// Proposed by the leader: the clocks are now this many milliseconds ahead of log time. Requires feature level 9.
    #[n(18)]
    CorrectClocks(#[n(0)] i64),
    /// Proposed by the leader: record the remaining TTLs of unrenewed sessions for its successor. Requires feature
    /// level 10.
    #[n(19)]
    CountDown(#[n(0)] crate::Countdown),
    /// Runs the operations of several calls atomically, and stores a reply for each. It is rejected if one of their keys
    /// has been used. Requires feature level 12.
    #[n(20)]
    Combined(#[n(0)] Vec<KeyedOperation>),
}

/// A recipe's operation, with the idempotency key of its call.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct KeyedOperation {
    #[n(0)]
    pub idempotency: IdempotencyKey,
    #[n(1)]
    pub operation: ByteVec,
}

impl Action {
    /// Returns the action without its credential and its comment.
    #[must_use]
    pub fn unwrapped(&self) -> &Self {
        let action = if let Self::WithCredential(_, action) = self { action } else { self };
        if let Self::WithComment(_, action) = action { action } else { action }
    }
}

/// A session to expire or to mark as suspect, with the generation that the leader last saw.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Expiry {
    #[n(0)]
    pub session: SessionId,
    #[n(1)]
    pub generation: u64,
}

/// Replicated settings. Nodes apply entries according to these values, never according to their own flags.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Settings {
    /// The limit on live bytes (keys, values and a fixed overhead per key). Writes that would exceed it are rejected.
    #[n(0)]
    pub quota_bytes: u64,
    /// History older than this may be compacted.
    #[n(1)]
    pub history_age: Millis,
    /// The number of changes above which the history may be compacted.
    #[n(2)]
    pub history_count: u64,
    /// The size in bytes above which the history may be compacted.
    #[n(3)]
    pub history_bytes: u64,
    /// See [`Self::history_memory`]. `None` is the default, and the only value below level 8.
    #[n(4)]
    pub history_memory: Option<u64>,
}

impl Default for Settings {
    /// The settings with which every log begins: a quota of 2 GiB, and a history of 10 minutes, 100,000 changes or 64 MiB.
    fn default() -> Self {
        Self {
            quota_bytes: 2 * 1024 * 1024 * 1024,
            history_age: Millis(600_000),
            history_count: 100_000,
            history_bytes: 64 * 1024 * 1024,
            history_memory: None,
        }
    }
}

impl Settings {
    /// The default of [`Self::history_memory`].
    pub const HISTORY_MEMORY: u64 = 4 * 1024 * 1024;

    /// Returns the defaults at a feature level. With an archive, the history is 24 hours or 2 GiB.
    #[must_use]
    pub fn default_at(level: FeatureLevel) -> Self {
        if !level.archives_history() {
            return Self::default();
        }
        let history_age = Millis(86_400_000);
        let history_count = u64::MAX;
        let history_bytes = 2 << 30;
        Self { history_age, history_count, history_bytes, ..Self::default() }
    }

    /// Returns the size in bytes above which the oldest changes are evicted from memory to the archive.
    #[must_use]
    pub fn history_memory(&self) -> u64 {
        self.history_memory.unwrap_or(Self::HISTORY_MEMORY)
    }

    /// Replaces the history limits that have the default of level `from` by the default of level `to`.
    pub(crate) fn upgrade_defaults(&mut self, from: FeatureLevel, to: FeatureLevel) {
        let old = Self::default_at(from);
        let new = Self::default_at(to);
        let upgrade = |value: &mut u64, old, new| *value = if *value == old { new } else { *value };
        upgrade(&mut self.history_age.0, old.history_age.0, new.history_age.0);
        upgrade(&mut self.history_count, old.history_count, new.history_count);
        upgrade(&mut self.history_bytes, old.history_bytes, new.history_bytes);
    }
}

/// An if-then-else over the store's own operations and those of recipes.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Transaction {
    #[n(0)]
    pub conditions: Vec<Condition>,
    #[n(1)]
    pub then: Vec<Operation>,
    #[n(2)]
    pub otherwise: Vec<Operation>,
}

/// One operation of a command or transaction.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    #[n(0)]
    Put(#[n(0)] Put),
    /// Put under `directory` + `/` + the entry's revision as 20 digits, which creates keys in order.
    #[n(1)]
    Append(#[n(0)] Append),
    #[n(2)]
    Delete(#[n(0)] Delete),
    /// Delete the first [`crate::limits::DELETE_BATCH`] plain keys in `start..end`.
    #[n(3)]
    DeleteRange(#[n(0)] DeleteRange),
    /// Read a key inside a transaction. The read sees the operations before it.
    #[n(4)]
    Get(#[n(0)] Key),
    #[n(5)]
    OpenSession(#[n(0)] OpenSession),
    /// A renewal that carries progress, a note or new metadata. Plain renewals are not logged.
    #[n(6)]
    UpdateSession(#[n(0)] UpdateSession),
    #[n(7)]
    CloseSession(#[n(0)] SessionId),
    /// A recipe's operation, in the program's encoding.
    #[n(8)]
    Program(#[n(0)] ByteVec),
    /// An etcd transaction, used as the operation of a claim step. Requires feature level 5.
    #[n(9)]
    Etcd(#[n(0)] Box<etcd::EtcdTxn>),
}

/// The session to attach a written key or a claim to.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Attach {
    /// No session, so the key stays until it is deleted. This detaches the key from its current session.
    #[n(0)]
    None,
    /// The key's current session or deadline, if it has one.
    #[n(1)]
    Keep,
    /// This session. The command is rejected if the session is not alive.
    #[n(2)]
    Session(#[n(0)] SessionId),
    /// A private session that the same entry opens, so that `ttl=30s` alone makes an ephemeral claim.
    #[n(3)]
    Private(#[n(0)] OpenSession),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Put {
    /// A key of [`crate::ResourceType::KV`].
    #[n(0)]
    pub key: Key,
    #[n(1)]
    pub value: Value,
    #[n(2)]
    pub content_type: ContentType,
    #[n(3)]
    pub attach: Attach,
    #[n(4)]
    pub precondition: Precondition,
    /// Whether to return the replaced record.
    #[n(5)]
    pub return_previous: bool,
    /// When the key expires. It requires [`Attach::None`] and feature level 10. From level 11, it can be combined with
    /// [`Attach::Keep`], and then applies only to a key that would otherwise be permanent.
    #[n(6)]
    pub deadline: Option<Deadline>,
    /// If true, the key must exist, and keeps its value and content type. Requires feature level 10.
    #[n(7)]
    pub keeps_value: Option<bool>,
}

/// `If-Match` / `If-None-Match: *` of one key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum Precondition {
    #[default]
    #[n(0)]
    None,
    /// `mod_revision` is exactly this.
    #[n(1)]
    Matches(#[n(0)] Revision),
    /// The key does not exist.
    #[n(2)]
    Absent,
    /// The key exists (`If-Match: *`).
    #[n(3)]
    Present,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Append {
    /// A key of [`crate::ResourceType::KV`], without the trailing slash.
    #[n(0)]
    pub directory: Key,
    #[n(1)]
    pub value: Value,
    #[n(2)]
    pub content_type: ContentType,
    #[n(3)]
    pub attach: Attach,
    /// See [`Put::deadline`].
    #[n(4)]
    pub deadline: Option<Deadline>,
}

/// Returns the key that an append creates at `revision`.
pub(crate) fn appended_key(directory: &Key, revision: Revision) -> Key {
    Key::new(
        directory.resource_type(),
        &[directory.name(), format!("/{:020}", revision.0).as_bytes()].concat(),
    )
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Delete {
    #[n(0)]
    pub key: Key,
    #[n(1)]
    pub precondition: Precondition,
    #[n(2)]
    pub return_previous: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DeleteRange {
    /// The first key, inclusive. It must be of [`crate::ResourceType::KV`].
    #[n(0)]
    pub start: Key,
    /// The end, exclusive. `None` is the end of the resource type.
    #[n(1)]
    pub end: Option<Key>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OpenSession {
    /// Chosen at random by the proposer. The command is rejected if the session exists.
    #[n(0)]
    pub id: SessionId,
    /// 1 s ..= 24 h.
    #[n(1)]
    pub ttl: Millis,
    /// A human-readable name of at most 512 bytes. May be empty.
    #[n(2)]
    pub name: Box<str>,
    /// The client's free-form metadata: JSON text of at most 4 KiB. May be empty.
    #[n(3)]
    pub meta: Box<str>,
    #[n(4)]
    pub on_expire: OnExpire,
    /// How long after the session expires recipes wait before they grant what it held. At most 60 s.
    #[n(5)]
    pub lock_delay: Option<Millis>,
    /// The session is marked as stalled if its progress does not change for this long. From 1 s to 24 h.
    #[n(6)]
    pub stall_after: Option<Millis>,
}

impl OpenSession {
    /// A session with only an ID and a TTL.
    #[must_use]
    pub fn new(id: SessionId, ttl: Millis) -> Self {
        let on_expire = OnExpire::default();
        Self { id, ttl, name: "".into(), meta: "".into(), on_expire, lock_delay: None, stall_after: None }
    }
}

/// What happens to a session's plain keys when it ends. Claims on recipes are always released.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum OnExpire {
    /// The keys are deleted.
    #[default]
    #[n(0)]
    Delete,
    /// The keys are kept, without a session.
    #[n(1)]
    Release,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct UpdateSession {
    #[n(0)]
    pub id: SessionId,
    /// 0..=100.
    #[n(1)]
    pub progress: Option<u8>,
    /// At most 512 bytes.
    #[n(2)]
    pub note: Option<Box<str>>,
    #[n(3)]
    pub meta: Option<Box<str>>,
}

impl Command {
    /// Encodes the command for the log.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        out.push(FORMAT);
        cbor::append(self, &mut out);
        out
    }

    /// Parse what [`Command::encode`] wrote.
    ///
    /// # Errors
    /// If the format byte is unknown or the rest is not a command of that format.
    pub fn decode(bytes: &[u8]) -> Result<Self, minicbor::decode::Error> {
        Self::decode_traced(bytes).map(|(command, _)| command)
    }

    /// Decodes a command and the trace context that follows it. Any other trailing bytes are ignored.
    pub(crate) fn decode_traced(bytes: &[u8]) -> Result<(Self, Option<Trace>), minicbor::decode::Error> {
        let Some((&FORMAT, rest)) = bytes.split_first() else {
            return Err(minicbor::decode::Error::message("unknown command format"));
        };
        let mut decoder = minicbor::Decoder::new(rest);
        let command = decoder.decode()?;
        Ok((command, rest.get(decoder.position()..).and_then(Trace::read)))
    }
}
