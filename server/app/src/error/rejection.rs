//! Converts rejections by the state machine, and history and membership errors, into an [`ApiError`]. The matches are
//! exhaustive on purpose.

use coracle_api::{ErrorCode, Instant};
use coracle_raft::node::{MemberError, RenewError};
use coracle_recipes::Rejection as Program;
use coracle_store::{Epoch, HistoryError, Key, Rejection, Revision, SessionId};

use super::{
    barrier, claim, counter, election, fence, group, latch, lock, queue, rate, schedule, semaphore, service,
    topic, versions,
};
use crate::ApiError;

/// Converts a rejection by the state machine at `revision` into an API error.
#[must_use]
pub fn rejection_to_error(rejection: &Rejection, revision: Revision) -> ApiError {
    let error = match rejection {
        Rejection::Malformed => {
            ApiError::new(ErrorCode::Internal, "the state machine does not recognize this command")
        }
        Rejection::RevisionMismatch(key, current) => {
            let formatted = key.name().escape_ascii();
            let detail = format!(
                "precondition failed: the key is at a different revision key={formatted} current_revision={current}"
            );
            ApiError::new(ErrorCode::RevisionMismatch, detail)
                .with("current_revision", current)
                .with("key", key_text(key))
        }
        Rejection::SessionExpired(session) => session_expired(*session),
        Rejection::SessionExists(session) => {
            let detail = format!("the generated session ID is already in use; retry session={session}");
            ApiError::new(ErrorCode::Internal, detail).with("session", session)
        }
        Rejection::DuplicateKey(key) => {
            let detail = format!("the transaction changes a key twice key={}", key.name().escape_ascii());
            ApiError::new(ErrorCode::DuplicateKey, detail).with("key", key_text(key))
        }
        Rejection::TooManyOperations(limit) => ApiError::new(
            ErrorCode::TooManyOps,
            format!("the transaction has too many operations max={limit}"),
        )
        .with("max", limit),
        Rejection::OutOfBounds { what, limit: max, actual } => too_large(what, *max, Some(*actual)),
        Rejection::QuotaExceeded { used, quota } => {
            let detail = format!(
                "the storage quota is exhausted; delete data, or raise it with `coracle cluster set --quota` used={used} quota={quota}"
            );
            ApiError::new(ErrorCode::QuotaExceeded, detail).with("used", used).with("quota", quota)
        }
        Rejection::IdempotencyKeyReused => ApiError::new(
            ErrorCode::IdempotencyKeyReused,
            "this Idempotency-Key was already used for a different request; use a new key",
        ),
        Rejection::IdempotencyKeyExpired { created: made, newest_evicted: forgotten } => {
            let made = Instant::from_unix_ms(made.0);
            let forgotten = Instant::from_unix_ms(forgotten.0);
            let detail = format!(
                "the Idempotency-Key is too old to tell whether its request was applied; check the state before you retry with a new key made={made} forgotten_until={forgotten}"
            );
            ApiError::new(ErrorCode::IdempotencyKeyExpired, detail)
                .with("made", made)
                .with("forgotten_until", forgotten)
        }
        Rejection::ReplyForgotten(done) => {
            let detail = format!(
                "the first request with this Idempotency-Key was applied, but its response is no longer stored done_revision={done}"
            );
            ApiError::new(ErrorCode::ReplyForgotten, detail).with("done_revision", done)
        }
        Rejection::DeadlineOutOfRange(now) => {
            let now = Instant::from_unix_ms(now.0);
            let detail = format!("must be in the future, by at most 100 years now={now}");
            ApiError::invalid_argument("expires_at", detail)
        }
        Rejection::KeyNotFound(key) => key_not_found(key, revision),
        Rejection::Compacted(oldest) => compacted(*oldest),
        Rejection::FutureRevision(newest) => HistoryError::Future(*newest).into(),
        Rejection::ResponseTooLarge(max) => too_large("answer_bytes", *max, None),
        Rejection::Denied(denial) => crate::auth::denial_error(denial),
        Rejection::Versions(error) => versions::rejection_error(error),
        Rejection::ClaimEnded => claim::claim_ended(),
        Rejection::EpochChanged(epoch) => epoch_changed("session, token or receipt", *epoch),
        Rejection::TooManyKeys(max) => {
            let detail = format!(
                "the transaction deletes too many keys; use DELETE /v1/kv?prefix=, which has no limit max={max}"
            );
            ApiError::new(ErrorCode::TooLarge, detail).with("limit", "transaction_deletes").with("max", max)
        }
        Rejection::GuardFailed(position) => ApiError::new(
            ErrorCode::FenceStale,
            format!("precondition failed: a guard does not hold position={position}"),
        )
        .with("position", position),
        Rejection::TooManyHolds(session, limit) => {
            let detail = format!(
                "the session has reached its limit of holds; release some, or use another session session={session} max={limit}"
            );
            ApiError::new(ErrorCode::TooLarge, detail)
                .with("limit", "holds_per_session")
                .with("session", session)
                .with("max", limit)
        }
        Rejection::Program(bytes) => recipe_rejection_to_error(bytes),
    };
    error.at_revision(revision)
}

fn recipe_rejection_to_error(bytes: &[u8]) -> ApiError {
    match Program::decode(bytes) {
        Ok(Program::Barrier(rejection)) => barrier::rejection_error(&rejection),
        Ok(Program::Lock(rejection)) => lock::rejection_error(&rejection),
        Ok(Program::Semaphore(rejection)) => semaphore::rejection_error(&rejection),
        Ok(Program::Election(rejection)) => election::rejection_error(&rejection),
        Ok(Program::Latch(rejection)) => latch::rejection_error(&rejection),
        Ok(Program::Queue(rejection)) => queue::rejection_error(&rejection),
        Ok(Program::Counter(rejection)) => counter::rejection_error(&rejection),
        Ok(Program::Service(rejection)) => service::rejection_error(&rejection),
        Ok(Program::Group(rejection)) => group::rejection_error(&rejection),
        Ok(Program::Fence(rejection)) => fence::rejection_error(&rejection),
        Ok(Program::Topic(rejection)) => topic::rejection_error(&rejection),
        Ok(Program::Rate(rejection)) => rate::rejection_error(&rejection),
        Ok(Program::Schedule(rejection)) => schedule::rejection_error(&rejection),
        // The only caller of v2 operations handles these rejections itself.
        Ok(Program::V2(rejection)) => ApiError::unexpected_outcome(&rejection),
        Err(_) => ApiError::new(
            ErrorCode::Internal,
            "the state machine returned a rejection that this version does not recognize",
        ),
    }
}

/// The name of a key as text or, if it is not UTF-8, in percent-encoding.
#[must_use]
pub fn key_text(key: &Key) -> String {
    name_text(key.name())
}

/// Like [`key_text`], for any part of a key.
#[must_use]
pub fn name_text(name: &[u8]) -> String {
    match std::str::from_utf8(name) {
        Ok(text) => text.to_owned(),
        Err(_) => percent_encoding::percent_encode(name, percent_encoding::NON_ALPHANUMERIC).to_string(),
    }
}

/// The `key_not_found` error.
#[must_use]
pub fn key_not_found(key: &Key, revision: Revision) -> ApiError {
    ApiError::new(ErrorCode::KeyNotFound, format!("no such key key={}", key.name().escape_ascii()))
        .with("key", key_text(key))
        .at_revision(revision)
}

/// The `session_not_found` error.
#[must_use]
pub fn session_not_found(name: &str) -> ApiError {
    ApiError::new(ErrorCode::SessionNotFound, format!("no such session session={name}")).with("session", name)
}

/// The `session_expired` error.
#[must_use]
pub fn session_expired(session: SessionId) -> ApiError {
    ApiError::new(
        ErrorCode::SessionExpired,
        format!("the session has ended or never existed; open a new one session={session}"),
    )
    .with("session", session)
}

/// The error for a request that has lost the private session with which it waited. Its client never saw that session,
/// and a retry opens another.
pub(crate) fn private_session_lost(session: SessionId) -> ApiError {
    if coracle_store::InjectedBug::UnnamedSessionEndsCaller.is_on() {
        return session_expired(session);
    }
    ApiError::new(
        ErrorCode::NotReady,
        "the request lost its place while it waited on this node; retry on another node",
    )
    .with("reason", "wait_interrupted")
}

/// The `too_large` error for the limit named `limit`.
#[must_use]
pub fn too_large(limit: &str, max: u64, actual: Option<u64>) -> ApiError {
    let formatted = actual.map_or_default(|a| format!(" actual={a}"));
    let remedy = match limit {
        "rollback_keys" => {
            "; deleted keys and keys with a session count too, so roll back subfolders one at a time"
        }
        _ => "",
    };
    let error = ApiError::new(
        ErrorCode::TooLarge,
        format!("the request exceeds a limit{remedy} limit={limit} max={max}{formatted}"),
    )
    .with("limit", limit)
    .with("max", max);
    match actual {
        Some(actual) => error.with("actual", actual),
        None => error,
    }
}

/// The `compacted` error. `oldest` is the oldest revision that can still be read.
#[must_use]
pub fn compacted(oldest: Revision) -> ApiError {
    ApiError::new(ErrorCode::Compacted, format!("the requested revision has been compacted; read the current state and continue from its revision compact_revision={oldest}"))
        .with("compact_revision", oldest)
}

/// The `epoch_changed` error, for a value that was issued before the cluster was restored.
pub(crate) fn epoch_changed(what: &str, epoch: Epoch) -> ApiError {
    let began = Instant::from_unix_ms(epoch.0.saturating_mul(1000));
    let detail = format!(
        "the {what} dates from before the cluster was restored and is no longer valid restored={began} epoch={epoch}"
    );
    ApiError::new(ErrorCode::EpochChanged, detail).with("epoch", epoch.0).with("restored", began)
}

impl From<RenewError> for ApiError {
    fn from(error: RenewError) -> Self {
        match error {
            RenewError::Expired => {
                Self::new(ErrorCode::SessionExpired, "the session has ended or never existed; open a new one")
            }
            RenewError::Unavailable(unavailable) => unavailable.into(),
        }
    }
}

impl From<HistoryError> for ApiError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Compacted(oldest) => compacted(oldest),
            HistoryError::BeforeRestore(epoch) => epoch_changed("revision or cursor", epoch),
            HistoryError::Archived | HistoryError::Missing => Self::new(
                ErrorCode::NotReady,
                "this node cannot read that part of the history at the moment, or not within --request-timeout; retry on another node, or read less at once",
            )
            .with("reason", "history_unavailable"),
            HistoryError::Future(newest) => {
                let detail = format!("the revision is in the future newest={newest}");
                Self::invalid_argument("revision", detail).with("newest", newest).at_revision(newest)
            }
        }
    }
}

impl From<MemberError> for ApiError {
    fn from(error: MemberError) -> Self {
        match error {
            MemberError::Unknown(id) => {
                Self::new(ErrorCode::MemberNotFound, format!("no such member id={id}")).with("id", id.to_string())
            }
            MemberError::Exists(id) => {
                let detail = format!(
                    "member {id} already has this name or peer address; choose another, or run `coracle cluster replace {id}` if that member is permanently lost"
                );
                Self::new(ErrorCode::AlreadyExists, detail).with("id", id.to_string())
            }
            MemberError::WouldLoseQuorum => {
                Self::new(ErrorCode::WouldLoseQuorum, "after this change, the reachable voters would not be a majority; restore the unreachable members first")
            }
            MemberError::NotCaughtUp { matched, last } => {
                Self::new(ErrorCode::NotCaughtUp, format!("the learner has not caught up with the leader; retry later matched={matched} last={last}"))
                    .with("matched", matched)
                    .with("last", last)
            }
            MemberError::Busy => Self::new(ErrorCode::Overloaded, "another membership change is in progress; retry later"),
            MemberError::Silent(id) => {
                Self::new(ErrorCode::NotCaughtUp, format!("the member is unreachable; start it first id={id}"))
                    .with("id", id.to_string())
            }
            MemberError::NoVoter(id) => {
                Self::new(ErrorCode::NotCaughtUp, format!("the member is not a voter; promote it first id={id}"))
                    .with("id", id.to_string())
            }
            MemberError::Loopback(id) => Self::new(
                ErrorCode::InvalidArgument,
                format!("members on other machines cannot reach the loopback address of member {id}; restart it with --peer-listen set to an address of its machine"),
            )
            .with("id", id.to_string()),
            MemberError::Replaced(id) => Self::new(
                ErrorCode::AlreadyExists,
                format!("member {id} already has this name or peer address, with a different data directory; choose another --name, or run `coracle cluster replace {id}` if that member is permanently lost"),
            )
            .with("id", id.to_string()),
            MemberError::Unavailable(unavailable) => unavailable.into(),
        }
    }
}
