//! Defines the results of applying a command. Both outcomes and rejections are the same on every node.

use std::fmt;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use crate::auth::Denial;
use crate::etcd::EtcdTxnResult;
use crate::ids::{Key, Revision, SessionId, Timestamp};
use crate::mvcc::record::Record;
use crate::program::HasMessages;
use crate::restore::epoch::Epoch;
use crate::versions::{VersionError, VersionOutcome};

/// The result of one entry. It is encodable because the reply to a forwarded write crosses the peer connection, and
/// replies are stored for idempotent retries.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Reply {
    /// The store's revision after the entry (its own revision if it changed anything).
    #[n(0)]
    pub revision: Revision,
    /// Whether the idempotency key was already known. If so, this is the first call's reply and nothing has changed.
    #[n(1)]
    pub replayed: bool,
    #[n(2)]
    pub result: Result<Outcome, Rejection>,
}

impl Reply {
    /// Removes the values of keys, and returns whether there were any. A put or delete only loses the record that it
    /// replaced. Any other result with a value becomes [`Rejection::ReplyForgotten`].
    pub fn remove_values(&mut self) -> bool {
        match &mut self.result {
            Ok(
                Outcome::Put(PutOutcome { previous, .. }) | Outcome::Deleted(DeleteOutcome { previous, .. }),
            ) => previous.take().is_some(),
            Ok(outcome) if outcome.has_values() => {
                self.result = Err(Rejection::ReplyForgotten(self.revision));
                true
            }
            _ => false,
        }
    }

    /// Turns a result that contains messages into [`Rejection::ReplyForgotten`], and returns whether it did.
    pub(crate) fn remove_messages(&mut self, has_messages: HasMessages) -> bool {
        let is_removed = self.result.as_ref().is_ok_and(|outcome| outcome.has_messages(has_messages));
        if is_removed {
            self.result = Err(Rejection::ReplyForgotten(self.revision));
        }
        is_removed
    }
}

impl Default for Reply {
    fn default() -> Self {
        Self { revision: Revision(0), replayed: false, result: Ok(Outcome::None) }
    }
}

/// The result of a successful command or operation.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    #[n(0)]
    None,
    #[n(1)]
    Put(#[n(0)] PutOutcome),
    #[n(2)]
    Deleted(#[n(0)] DeleteOutcome),
    #[n(3)]
    Got(#[n(0)] Key, #[n(1)] Option<Record>),
    /// A session was opened or updated.
    #[n(4)]
    Session(#[n(0)] SessionId),
    /// A session was closed. Lists up to 1,000 keys that it held, most recent last.
    #[n(5)]
    Closed(#[n(0)] Vec<Key>),
    #[n(6)]
    Transaction(#[n(0)] TransactionOutcome),
    /// The number of sessions that the entry expired.
    #[n(7)]
    Expired(#[n(0)] u64),
    /// The new compact revision.
    #[n(8)]
    Compacted(#[n(0)] Revision),
    /// A recipe's outcome, in the program's encoding.
    #[n(9)]
    Program(#[n(0)] ByteVec),
    /// The result of an etcd transaction.
    #[n(10)]
    Etcd(#[n(0)] EtcdTxnResult),
    #[n(11)]
    Versions(#[n(0)] Box<VersionOutcome>),
}

impl Outcome {
    /// Returns whether this contains a key's value. etcd's requests have no idempotency keys, so they are not examined.
    fn has_messages(&self, has_messages: HasMessages) -> bool {
        match self {
            Self::Program(outcome) => has_messages(outcome),
            Self::Transaction(transaction) => {
                transaction.results.iter().any(|it| it.has_messages(has_messages))
            }
            _ => false,
        }
    }

    fn has_values(&self) -> bool {
        match self {
            Self::Put(PutOutcome { previous: record, .. })
            | Self::Deleted(DeleteOutcome { previous: record, .. })
            | Self::Got(_, record) => record.is_some(),
            Self::Transaction(transaction) => transaction.results.iter().any(Self::has_values),
            _ => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PutOutcome {
    #[n(0)]
    pub key: Key,
    #[n(1)]
    pub version: u64,
    /// The session the key belongs to now.
    #[n(2)]
    pub session: Option<SessionId>,
    /// The replaced record, if it was requested.
    #[n(3)]
    pub previous: Option<Record>,
    /// The log time at which the key now expires.
    #[n(4)]
    pub deadline: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DeleteOutcome {
    #[n(0)]
    pub deleted: u64,
    /// Whether the range had more keys than one entry deletes. Repeat the command to delete the rest.
    #[n(1)]
    pub more: bool,
    /// The deleted record, if it was requested.
    #[n(2)]
    pub previous: Option<Record>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TransactionOutcome {
    /// `true` if all conditions were true and `then` ran, `false` if `otherwise` ran.
    #[n(0)]
    pub succeeded: bool,
    /// One outcome per operation, in order.
    #[n(1)]
    pub results: Vec<Outcome>,
}

/// A deterministic error of the state machine. The rejected command has changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// The bytes are not a command this version knows.
    #[n(0)]
    Malformed,
    /// `If-Match`/`If-None-Match` failed; the current `mod_revision`, 0 if the key is absent.
    #[n(1)]
    RevisionMismatch(#[n(0)] Key, #[n(1)] Revision),
    /// The session never existed or has ended.
    #[n(2)]
    SessionExpired(#[n(0)] SessionId),
    /// The proposed session ID is already in use.
    #[n(3)]
    SessionExists(#[n(0)] SessionId),
    /// Two operations of one transaction write this key.
    #[n(4)]
    DuplicateKey(#[n(0)] Key),
    /// A transaction has more operations or conditions than this limit.
    #[n(5)]
    TooManyOperations(#[n(0)] u64),
    /// The field named `what` is outside its bounds, or a key is not a plain key.
    #[n(6)]
    OutOfBounds {
        #[n(0)]
        what: Box<str>,
        #[n(1)]
        limit: u64,
        #[n(2)]
        actual: u64,
    },
    /// The write would exceed the quota. Both numbers are live bytes.
    #[n(7)]
    QuotaExceeded {
        #[n(0)]
        used: u64,
        #[n(1)]
        quota: u64,
    },
    /// The idempotency key was already used for a different request.
    #[n(8)]
    IdempotencyKeyReused,
    /// The guard at this index is false.
    #[n(9)]
    GuardFailed(#[n(0)] u64),
    /// The session already has the maximum number of keys and claims, which is the second field.
    #[n(10)]
    TooManyHolds(#[n(0)] SessionId, #[n(1)] u64),
    /// A recipe's rejection, in the program's encoding.
    #[n(11)]
    Program(#[n(0)] ByteVec),
    /// The idempotency key may have been evicted. Contains its embedded timestamp and that of the newest evicted key.
    #[n(12)]
    IdempotencyKeyExpired {
        #[n(0)]
        created: Timestamp,
        #[n(1)]
        newest_evicted: Timestamp,
    },
    /// The first call with this idempotency key was applied at this revision, but its reply is no longer stored.
    #[n(13)]
    ReplyForgotten(#[n(0)] Revision),
    /// One entry would remove more keys than this.
    #[n(14)]
    TooManyKeys(#[n(0)] u64),
    /// The claim has ended, or was never made.
    #[n(15)]
    ClaimEnded,
    /// The command names a session, fencing token or receipt from before this epoch.
    #[n(16)]
    EpochChanged(#[n(0)] Epoch),
    /// A put asks to keep the value or lease of a key that does not exist.
    #[n(17)]
    KeyNotFound(#[n(0)] Key),
    /// The requested revision is compacted. This is the oldest available one.
    #[n(18)]
    Compacted(#[n(0)] Revision),
    /// The requested revision is in the future. This is the current one.
    #[n(19)]
    FutureRevision(#[n(0)] Revision),
    /// The response would be larger than this many bytes.
    #[n(20)]
    ResponseTooLarge(#[n(0)] u64),
    /// Access control rejected the command.
    #[n(21)]
    Denied(#[n(0)] Box<Denial>),
    #[n(22)]
    Versions(#[n(0)] Box<VersionError>),
    /// A key's deadline is outside [`crate::limits::DEADLINE_MS`], or has passed. This is the calendar time of the write.
    #[n(23)]
    DeadlineOutOfRange(#[n(0)] Timestamp),
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => write!(f, "command not understood"),
            Self::RevisionMismatch(key, current) => {
                write!(f, "revision mismatch key={key:?} current={current}")
            }
            Self::SessionExpired(id) => write!(f, "session expired session={id}"),
            Self::SessionExists(id) => write!(f, "session exists session={id}"),
            Self::DuplicateKey(key) => write!(f, "key written twice in one transaction key={key:?}"),
            Self::TooManyOperations(limit) => write!(f, "too many operations limit={limit}"),
            Self::OutOfBounds { what, limit, actual } => {
                write!(f, "{what} out of bounds limit={limit} actual={actual}")
            }
            Self::QuotaExceeded { used, quota } => write!(f, "quota exceeded used={used} quota={quota}"),
            Self::IdempotencyKeyReused => write!(f, "idempotency key reused for another call"),
            Self::GuardFailed(position) => write!(f, "guard failed position={position}"),
            Self::TooManyHolds(id, limit) => write!(f, "too many holds session={id} limit={limit}"),
            Self::Program(_) => write!(f, "rejected by a recipe"),
            Self::IdempotencyKeyExpired {
                created: Timestamp(carried),
                newest_evicted: Timestamp(forgotten),
            } => {
                write!(f, "idempotency key expired carried={carried}ms forgotten={forgotten}ms")
            }
            Self::ReplyForgotten(revision) => {
                write!(f, "already applied, but the reply is no longer stored revision={revision}")
            }
            Self::KeyNotFound(key) => write!(f, "no such key key={key:?}"),
            Self::Compacted(oldest) => write!(f, "revision is compacted oldest={oldest}"),
            Self::FutureRevision(newest) => write!(f, "future revision newest={newest}"),
            Self::ResponseTooLarge(limit) => write!(f, "response too large limit={limit}"),
            Self::Denied(denial) => write!(f, "access denied why={denial:?}"),
            Self::Versions(error) => write!(f, "versions unavailable why={error:?}"),
            Self::DeadlineOutOfRange(Timestamp(now)) => write!(f, "deadline out of range now={now}ms"),
            Self::ClaimEnded => write!(f, "claim ended"),
            Self::EpochChanged(epoch) => {
                write!(f, "session, token or receipt is from before a restore epoch={epoch}")
            }
            Self::TooManyKeys(limit) => write!(f, "too many keys to remove in one entry limit={limit}"),
        }
    }
}

impl std::error::Error for Rejection {}
