//! Converts rejections by the state machine, and history and membership errors, into an [`ApiError`]. The matches are
//! exhaustive on purpose.

use coracle_api::{Code, Instant};
use coracle_raft::node::{MemberError, RenewError};
use coracle_recipes::Refusal as Program;
use coracle_store::{Epoch, HistoryError, Key, Refusal, Revision, SessionId};

use crate::{Fault, barrier, counter, election, fence, group, latch, lock, queue, semaphore, service, topic};

/// Converts a rejection by the state machine at `revision` into an API error.
#[must_use]
pub fn refused(refusal: &Refusal, revision: Revision) -> Fault {
    let fault = match refusal {
        Refusal::Malformed => Fault::new(Code::Internal, "the state machine does not recognize this command"),
        Refusal::RevisionMismatch(key, current) => {
            let shown = key.name().escape_ascii();
            let detail = format!(
                "precondition failed: the key is at a different revision key={shown} current_revision={current}"
            );
            Fault::new(Code::RevisionMismatch, detail)
                .with("current_revision", current)
                .with("key", key_text(key))
        }
        Refusal::SessionExpired(session) => session_expired(*session),
        Refusal::SessionExists(session) => {
            let detail = format!("the generated session ID is already in use; retry session={session}");
            Fault::new(Code::Internal, detail).with("session", session)
        }
        Refusal::DuplicateKey(key) => {
            let detail = format!("the transaction changes a key twice key={}", key.name().escape_ascii());
            Fault::new(Code::DuplicateKey, detail).with("key", key_text(key))
        }
        Refusal::TooManyOperations(limit) => {
            Fault::new(Code::TooManyOps, format!("the transaction has too many operations max={limit}"))
                .with("max", limit)
        }
        Refusal::OutOfBounds(what, max, actual) => too_large(what, *max, Some(*actual)),
        Refusal::QuotaExceeded(used, quota) => {
            let detail = format!(
                "the storage quota is exhausted; delete data, or raise it with `coracle cluster set --quota` used={used} quota={quota}"
            );
            Fault::new(Code::QuotaExceeded, detail).with("used", used).with("quota", quota)
        }
        Refusal::IdempotencyKeyReused => Fault::new(
            Code::IdempotencyKeyReused,
            "this Idempotency-Key was already used for a different request; use a new key",
        ),
        Refusal::IdempotencyKeyExpired(made, forgotten) => {
            let (made, forgotten) = (Instant::from_unix_ms(made.0), Instant::from_unix_ms(forgotten.0));
            let detail = format!(
                "the Idempotency-Key is too old to tell whether its request was applied; check the state before you retry with a new key made={made} forgotten_until={forgotten}"
            );
            Fault::new(Code::IdempotencyKeyExpired, detail)
                .with("made", made)
                .with("forgotten_until", forgotten)
        }
        Refusal::ReplyForgotten(done) => {
            let detail = format!(
                "the first request with this Idempotency-Key was applied, but its response is no longer stored done_revision={done}"
            );
            Fault::new(Code::ReplyForgotten, detail).with("done_revision", done)
        }
        Refusal::NoKey(key) => crate::kv::not_found(key, revision),
        Refusal::Compacted(oldest) => compacted(*oldest),
        Refusal::FutureRevision(newest) => HistoryError::Future(*newest).into(),
        Refusal::LongAnswer(max) => too_large("answer_bytes", *max, None),
        Refusal::Denied(denial) => crate::access::denied(denial),
        Refusal::ClaimEnded => crate::claim::ended(),
        Refusal::EpochChanged(epoch) => epoch_changed("session, token or receipt", *epoch),
        Refusal::TooManyKeys(max) => {
            let detail = format!(
                "the transaction deletes too many keys; use DELETE /v1/kv?prefix=, which has no limit max={max}"
            );
            Fault::new(Code::TooLarge, detail).with("limit", "transaction_deletes").with("max", max)
        }
        Refusal::GuardFailed(position) => Fault::new(
            Code::FenceStale,
            format!("precondition failed: a guard does not hold position={position}"),
        )
        .with("position", position),
        Refusal::TooManyHolds(session, limit) => {
            let detail = format!(
                "the session has reached its limit of holds; release some, or use another session session={session} max={limit}"
            );
            Fault::new(Code::TooLarge, detail)
                .with("limit", "holds_per_session")
                .with("session", session)
                .with("max", limit)
        }
        Refusal::Program(bytes) => match Program::decode(bytes) {
            Ok(Program::Barrier(refusal)) => barrier::fault(&refusal),
            Ok(Program::Lock(refusal)) => lock::fault(&refusal),
            Ok(Program::Semaphore(refusal)) => semaphore::fault(&refusal),
            Ok(Program::Election(refusal)) => election::fault(&refusal),
            Ok(Program::Latch(refusal)) => latch::fault(&refusal),
            Ok(Program::Queue(refusal)) => queue::fault(&refusal),
            Ok(Program::Counter(refusal)) => counter::fault(&refusal),
            Ok(Program::Service(refusal)) => service::fault(&refusal),
            Ok(Program::Group(refusal)) => group::fault(&refusal),
            Ok(Program::Fence(refusal)) => fence::fault(&refusal),
            Ok(Program::Topic(refusal)) => topic::fault(&refusal),
            // The only caller of v2 operations handles these rejections itself.
            Ok(Program::V2(refusal)) => Fault::odd(&refusal),
            Err(_) => Fault::new(
                Code::Internal,
                "the state machine returned a rejection that this version does not recognize",
            ),
        },
    };
    fault.at_revision(revision)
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

#[must_use]
pub fn session_expired(session: SessionId) -> Fault {
    Fault::new(
        Code::SessionExpired,
        format!("the session has ended or never existed; open a new one session={session}"),
    )
    .with("session", session)
}

/// The `too_large` error for the limit named `limit`.
#[must_use]
pub fn too_large(limit: &str, max: u64, actual: Option<u64>) -> Fault {
    let shown = actual.map(|a| format!(" actual={a}")).unwrap_or_default();
    let fault =
        Fault::new(Code::TooLarge, format!("the request exceeds a limit limit={limit} max={max}{shown}"))
            .with("limit", limit)
            .with("max", max);
    match actual {
        Some(actual) => fault.with("actual", actual),
        None => fault,
    }
}

/// The `compacted` error. `oldest` is the oldest revision that can still be read.
#[must_use]
pub fn compacted(oldest: Revision) -> Fault {
    Fault::new(Code::Compacted, format!("the requested revision has been compacted; read the current state and continue from its revision compact_revision={oldest}"))
        .with("compact_revision", oldest)
}

/// The `epoch_changed` error, for a value that was issued before the cluster was restored.
fn epoch_changed(what: &str, epoch: Epoch) -> Fault {
    let began = Instant::from_unix_ms(epoch.0.saturating_mul(1000));
    let detail = format!(
        "the {what} dates from before the cluster was restored and is no longer valid restored={began} epoch={epoch}"
    );
    Fault::new(Code::EpochChanged, detail).with("epoch", epoch.0).with("restored", began)
}

impl From<RenewError> for Fault {
    fn from(error: RenewError) -> Self {
        match error {
            RenewError::Expired => {
                Self::new(Code::SessionExpired, "the session has ended or never existed; open a new one")
            }
            RenewError::Circumstance(circumstance) => circumstance.into(),
        }
    }
}

impl From<HistoryError> for Fault {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Compacted(oldest) => compacted(oldest),
            HistoryError::Before(epoch) => epoch_changed("revision or cursor", epoch),
            HistoryError::Future(newest) => {
                let detail = format!("the revision is in the future newest={newest}");
                Self::argument("revision", detail).with("newest", newest).at_revision(newest)
            }
        }
    }
}

impl From<MemberError> for Fault {
    fn from(error: MemberError) -> Self {
        match error {
            MemberError::Unknown(id) => {
                Self::new(Code::MemberNotFound, format!("no such member id={id}")).with("id", id.to_string())
            }
            MemberError::Exists(id) => {
                let detail = format!(
                    "member {id} already has this name or peer address; choose another, or run `coracle cluster replace {id}` if that member is permanently lost"
                );
                Self::new(Code::AlreadyExists, detail).with("id", id.to_string())
            }
            MemberError::WouldLoseQuorum => {
                Self::new(Code::WouldLoseQuorum, "after this change, the reachable voters would not be a majority; restore the unreachable members first")
            }
            MemberError::NotCaughtUp { matched, last } => {
                Self::new(Code::NotCaughtUp, format!("the learner has not caught up with the leader; retry later matched={matched} last={last}"))
                    .with("matched", matched)
                    .with("last", last)
            }
            MemberError::Busy => Self::new(Code::Overloaded, "another membership change is in progress; retry later"),
            MemberError::Silent(id) => {
                Self::new(Code::NotCaughtUp, format!("the member is unreachable; start it first id={id}"))
                    .with("id", id.to_string())
            }
            MemberError::NoVoter(id) => {
                Self::new(Code::NotCaughtUp, format!("the member is not a voter; promote it first id={id}"))
                    .with("id", id.to_string())
            }
            MemberError::Loopback(id) => Self::new(
                Code::InvalidArgument,
                format!("members on other machines cannot reach the loopback address of member {id}; restart it with --peer-listen set to an address of its machine"),
            )
            .with("id", id.to_string()),
            MemberError::Replaced(id) => Self::new(
                Code::AlreadyExists,
                format!("member {id} already has this name or peer address, with a different data directory; choose another --name, or run `coracle cluster replace {id}` if that member is permanently lost"),
            )
            .with("id", id.to_string()),
            MemberError::Circumstance(circumstance) => circumstance.into(),
        }
    }
}
