//! From what the log, the history or the cluster refused to a [`Fault`]: the one mapping, exhaustive on purpose.

use coracle_api::{Code, Instant};
use coracle_raft::node::{MemberError, RenewError};
use coracle_recipes::Refusal as Program;
use coracle_store::{Epoch, HistoryError, Key, Refusal, Revision, SessionId};

use crate::{Fault, barrier, counter, election, fence, group, latch, lock, queue, semaphore, service, topic};

/// What the log refused, at the revision it was judged at.
#[must_use]
pub fn refused(refusal: &Refusal, revision: Revision) -> Fault {
    let fault = match refusal {
        Refusal::Malformed => Fault::new(Code::Internal, "the log does not know this command"),
        Refusal::RevisionMismatch(key, current) => {
            let shown = key.name().escape_ascii();
            let detail = format!("the key has another revision key={shown} current_revision={current}");
            Fault::new(Code::RevisionMismatch, detail)
                .with("current_revision", current)
                .with("key", key_text(key))
        }
        Refusal::SessionExpired(session) => session_expired(*session),
        Refusal::SessionExists(session) => {
            let detail = format!("the drawn session id is taken session={session}");
            Fault::new(Code::Internal, detail).with("session", session)
        }
        Refusal::DuplicateKey(key) => {
            let detail = format!("the transaction changes a key twice key={}", key.name().escape_ascii());
            Fault::new(Code::DuplicateKey, detail).with("key", key_text(key))
        }
        Refusal::TooManyOperations(limit) => {
            Fault::new(Code::TooManyOps, format!("too many operations max={limit}")).with("max", limit)
        }
        Refusal::OutOfBounds(what, max, actual) => too_large(what, *max, Some(*actual)),
        Refusal::QuotaExceeded(used, quota) => {
            let detail = format!("the storage quota is used up used={used} quota={quota}");
            Fault::new(Code::QuotaExceeded, detail).with("used", used).with("quota", quota)
        }
        Refusal::IdempotencyKeyReused => {
            Fault::new(Code::IdempotencyKeyReused, "this Idempotency-Key was used for another request")
        }
        Refusal::IdempotencyKeyExpired(made, forgotten) => {
            let (made, forgotten) = (Instant::from_unix_ms(made.0), Instant::from_unix_ms(forgotten.0));
            let detail = format!(
                "whether its change was made is not known any more made={made} forgotten_until={forgotten}"
            );
            Fault::new(Code::IdempotencyKeyExpired, detail)
                .with("made", made)
                .with("forgotten_until", forgotten)
        }
        Refusal::ReplyForgotten(done) => {
            let detail = format!("the first request with this Idempotency-Key was done done_revision={done}");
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
                "one transaction deletes so many keys at most max={max}: DELETE /v1/kv?prefix= takes any number"
            );
            Fault::new(Code::TooLarge, detail).with("limit", "transaction_deletes").with("max", max)
        }
        Refusal::GuardFailed(position) => {
            Fault::new(Code::FenceStale, format!("a guard does not hold position={position}"))
                .with("position", position)
        }
        Refusal::TooManyHolds(session, limit) => {
            let detail = format!("the session holds as much as a session may session={session} max={limit}");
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
            // Its one caller takes them as they are.
            Ok(Program::V2(refusal)) => Fault::odd(&refusal),
            Err(_) => Fault::new(Code::Internal, "the log answered a refusal this version does not know"),
        },
    };
    fault.at_revision(revision)
}

/// The name of a key as text or, if it is not UTF-8, in percent-encoding.
#[must_use]
pub fn key_text(key: &Key) -> String {
    name_text(key.name())
}

/// The same for any part of a key.
#[must_use]
pub fn name_text(name: &[u8]) -> String {
    match std::str::from_utf8(name) {
        Ok(text) => text.to_owned(),
        Err(_) => percent_encoding::percent_encode(name, percent_encoding::NON_ALPHANUMERIC).to_string(),
    }
}

#[must_use]
pub fn session_expired(session: SessionId) -> Fault {
    Fault::new(Code::SessionExpired, format!("the session has ended or never was session={session}"))
        .with("session", session)
}

/// More than `max` of what a limit is for.
#[must_use]
pub fn too_large(limit: &str, max: u64, actual: Option<u64>) -> Fault {
    let shown = actual.map(|a| format!(" actual={a}")).unwrap_or_default();
    let fault = Fault::new(Code::TooLarge, format!("over a limit limit={limit} max={max}{shown}"))
        .with("limit", limit)
        .with("max", max);
    match actual {
        Some(actual) => fault.with("actual", actual),
        None => fault,
    }
}

/// The asked-for history is gone.
#[must_use]
pub fn compacted(oldest: Revision) -> Fault {
    Fault::new(Code::Compacted, format!("the history is compacted compact_revision={oldest}"))
        .with("compact_revision", oldest)
}

/// What the caller names has ended with the cluster that gave it.
fn epoch_changed(what: &str, epoch: Epoch) -> Fault {
    let began = Instant::from_unix_ms(epoch.0.saturating_mul(1000));
    let detail = format!("the {what} is of before the cluster was restored restored={began} epoch={epoch}");
    Fault::new(Code::EpochChanged, detail).with("epoch", epoch.0).with("restored", began)
}

impl From<RenewError> for Fault {
    fn from(error: RenewError) -> Self {
        match error {
            RenewError::Expired => Self::new(Code::SessionExpired, "the session has ended or never was"),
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
                let detail = format!("the revision has not happened yet newest={newest}");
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
                    "member {id} has this name or peer address: choose another one, or `coracle cluster replace {id}` if that member is gone for good"
                );
                Self::new(Code::AlreadyExists, detail).with("id", id.to_string())
            }
            MemberError::WouldLoseQuorum => {
                Self::new(Code::WouldLoseQuorum, "the voters that answer would no longer be a majority")
            }
            MemberError::NotCaughtUp { matched, last } => {
                Self::new(Code::NotCaughtUp, format!("the learner lags matched={matched} last={last}"))
                    .with("matched", matched)
                    .with("last", last)
            }
            MemberError::Busy => Self::new(Code::Overloaded, "another change of members is under way: ask again"),
            MemberError::Silent(id) => {
                Self::new(Code::NotCaughtUp, format!("the member does not answer: start it first id={id}"))
                    .with("id", id.to_string())
            }
            MemberError::NoVoter(id) => {
                Self::new(Code::NotCaughtUp, format!("the member does not vote: promote it first id={id}"))
                    .with("id", id.to_string())
            }
            MemberError::Loopback(id) => Self::new(
                Code::InvalidArgument,
                format!("members on other machines cannot reach the loopback address of member {id}: start it with --peer-listen and an address of its machine"),
            )
            .with("id", id.to_string()),
            MemberError::Replaced(id) => Self::new(
                Code::AlreadyExists,
                format!("member {id} has this name or peer address, with another data directory: choose another --name, or let this one take its place if that member is gone for good (`coracle cluster replace {id}`)"),
            )
            .with("id", id.to_string()),
            MemberError::Circumstance(circumstance) => circumstance.into(),
        }
    }
}
