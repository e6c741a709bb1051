//! Tests the status, code, retry advice, effect and message of the problem for each kind of error.
use std::sync::Arc;

use coracle_recipes::lock::{self, Mode};
use coracle_store::{Key, Rejection, ResourceType, Revision, SessionId, Timestamp};

use super::*;

fn summary(error: &HttpError) -> String {
    let problem = &error.0;
    let retry = serde_json::to_string(&problem.retry).unwrap();
    let effect = serde_json::to_string(&problem.effect).unwrap();
    let extra: Vec<_> = problem.extra.keys().map(String::as_str).collect();
    format!(
        "{} {} {retry} {effect} [{}] {}",
        problem.status,
        problem.error_code(),
        extra.join(","),
        problem.detail
    )
    .replace('"', "")
}

fn hold(owner: &str) -> lock::Hold {
    lock::Hold {
        session: SessionId(7),
        owner: owner.into(),
        terms: Mode::Exclusive,
        token: Revision(811),
        since: Timestamp(0),
        meta: "".into(),
        ordinal: 0,
        count: 1,
        overdue: false,
        lock_delay: None,
        overdue_at: None,
    }
}

#[track_caller]
fn assert_problems(table: impl IntoIterator<Item = (Rejection, &'static str)>) {
    for (rejection, expect) in table {
        let error = HttpError::from(rejection::rejection_to_error(&rejection, Revision(842)));
        assert_eq!(summary(&error), expect);
        assert_eq!(error.0.revision, Some(842));
    }
}

#[test]
fn rejections_become_problems() {
    let key = || Key::new(ResourceType::KV, b"a\xff");
    let table = [
        (
            Rejection::Malformed,
            "500 internal same_request unknown [] the state machine does not recognize this command",
        ),
        (
            Rejection::RevisionMismatch(key(), Revision(41)),
            r"412 revision_mismatch after_reread none [current_revision,key] precondition failed: the key is at a different revision key=a\xff current_revision=41",
        ),
        (
            Rejection::SessionExpired(SessionId(7)),
            "410 session_expired never none [session] the session has ended or never existed; open a new one session=0000000000000007",
        ),
        (
            Rejection::SessionExists(SessionId(7)),
            "500 internal same_request unknown [session] the generated session ID is already in use; retry session=0000000000000007",
        ),
        (
            Rejection::DuplicateKey(key()),
            r"400 duplicate_key never none [key] the transaction changes a key twice key=a\xff",
        ),
        (
            Rejection::TooManyOperations(128),
            "400 too_many_ops never none [max] the transaction has too many operations max=128",
        ),
        (
            Rejection::OutOfBounds { what: "value".into(), limit: 1, actual: 2 },
            "413 too_large never none [actual,limit,max] the request exceeds a limit limit=value max=1 actual=2",
        ),
        (
            Rejection::QuotaExceeded { used: 9, quota: 8 },
            "507 quota_exceeded after_change none [quota,used] the storage quota is exhausted; delete data, or raise it with `coracle cluster set --quota` used=9 quota=8",
        ),
        (
            Rejection::IdempotencyKeyReused,
            "422 idempotency_key_reused never none [] this Idempotency-Key was already used for a different request; use a new key",
        ),
        (
            Rejection::GuardFailed(1),
            "412 fence_stale never none [position] precondition failed: a guard does not hold position=1",
        ),
        (
            Rejection::TooManyHolds(SessionId(7), 1000),
            "413 too_large never none [limit,max,session] the session has reached its limit of holds; release some, or use another session session=0000000000000007 max=1000",
        ),
    ];
    assert_problems(table);
}

#[test]
fn recipe_rejections_become_problems() {
    let program = |rejection| {
        let bytes = coracle_recipes::Rejection::Lock(rejection);
        Rejection::Program(minicbor::to_vec(bytes).unwrap().into())
    };
    let table = [
        (
            program(lock::Rejection::Held(vec![hold("ci-7")], 2)),
            "409 lock_held after_change none [blockers,waiting] held by=ci-7 waiting=2",
        ),
        (
            program(lock::Rejection::Held(vec![hold("")], 0)),
            "409 lock_held after_change none [blockers,waiting] held by=0000000000000007 waiting=0",
        ),
        (
            program(lock::Rejection::NotHolder),
            "409 not_holder after_reread none [] the session does not hold the lock, or the fencing token does not match",
        ),
        (
            program(lock::Rejection::FenceStale(Some(Revision(9)))),
            "412 fence_stale never none [current_token] the fencing token does not belong to a current hold current_token=9",
        ),
        (
            program(lock::Rejection::ModeMismatch(Mode::Shared)),
            "409 would_deadlock after_change none [mode] the session already holds or waits for the lock in a different mode mode=shared",
        ),
        (
            program(lock::Rejection::Closed(Timestamp(5_000), 3)),
            "409 lock_held after_change none [blockers,closed_until,waiting] the lock is closed by min_hold or lock_delay: wait, or reopen it with `coracle lock break` or a DELETE request for the lock closed_until=1970-01-01T00:00:05Z waiting=3",
        ),
        (
            program(lock::Rejection::OtherClaim("a".into())),
            "409 would_deadlock after_change none [lock] the session already has a different claim on the lock lock=a",
        ),
        (
            program(lock::Rejection::TooManyWaiters(10)),
            "429 too_many_waiters same_request none [max] the wait queue is full; retry later max=10",
        ),
        (
            program(lock::Rejection::NotFound),
            "404 lock_not_found after_change none [] the lock has no holder and no waiter",
        ),
        (
            Rejection::Program(vec![0xff].into()),
            "500 internal same_request unknown [] the state machine returned a rejection that this version does not recognize",
        ),
    ];
    assert_problems(table);
}

#[test]
fn expired_replies_and_oversized_deletes_become_problems() {
    let table = [
        (
            Rejection::IdempotencyKeyExpired { created: Timestamp(5_000), newest_evicted: Timestamp(6_000) },
            "410 idempotency_key_expired after_reread unknown [forgotten_until,made] the Idempotency-Key is too old to tell whether its request was applied; check the state before you retry with a new key made=1970-01-01T00:00:05Z forgotten_until=1970-01-01T00:00:06Z",
        ),
        (
            Rejection::ReplyForgotten(Revision(9)),
            "410 reply_forgotten after_reread unknown [done_revision] the first request with this Idempotency-Key was applied, but its response is no longer stored done_revision=9",
        ),
        (
            Rejection::TooManyKeys(7),
            "413 too_large never none [limit,max] the transaction deletes too many keys; use DELETE /v1/kv?prefix=, which has no limit max=7",
        ),
    ];
    for (rejection, expect) in table {
        assert_eq!(
            summary(&HttpError::from(rejection::rejection_to_error(&rejection, Revision(842)))),
            expect
        );
    }
}

#[test]
fn unavailable_errors_report_their_effect() {
    let stopped = Unavailable::Stopped(Arc::from("disk"));
    for (circumstance, status, code, effect) in [
        (Unavailable::NoLeader, 503, ErrorCode::NoLeader, coracle_api::Effect::None),
        (Unavailable::Overloaded, 503, ErrorCode::Overloaded, coracle_api::Effect::None),
        (Unavailable::CommitTimeout, 504, ErrorCode::CommitTimeout, coracle_api::Effect::Unknown),
        (Unavailable::Lost, 504, ErrorCode::CommitTimeout, coracle_api::Effect::Unknown),
        (Unavailable::Behind, 504, ErrorCode::CommitTimeout, coracle_api::Effect::Unknown),
        (Unavailable::Full, 507, ErrorCode::DiskFull, coracle_api::Effect::None),
        (Unavailable::ShuttingDown, 503, ErrorCode::ShuttingDown, coracle_api::Effect::None),
        (stopped, 503, ErrorCode::NotReady, coracle_api::Effect::None),
    ] {
        let problem = HttpError::from(circumstance).0;
        assert_eq!((problem.status, problem.error_code(), problem.effect), (status, code, effect));
    }
}

#[test]
fn membership_and_history_errors_become_problems() {
    for (error, expect) in [
        (MemberError::Unknown(9).into(), "404 member_not_found after_change none [id] no such member id=9"),
        (
            MemberError::Exists(9).into(),
            "409 already_exists after_reread none [id] member 9 already has this name or peer address; choose another, or run `coracle cluster replace 9` if that member is permanently lost",
        ),
        (
            MemberError::WouldLoseQuorum.into(),
            "409 would_lose_quorum after_change none [] after this change, the reachable voters would not be a majority; restore the unreachable members first",
        ),
        (
            MemberError::NotCaughtUp { matched: 1, last: 2 }.into(),
            "409 not_caught_up after_change none [last,matched] the learner has not caught up with the leader; retry later matched=1 last=2",
        ),
        (
            MemberError::Busy.into(),
            "503 overloaded same_request none [] another membership change is in progress; retry later",
        ),
        (
            MemberError::Silent(9).into(),
            "409 not_caught_up after_change none [id] the member is unreachable; start it first id=9",
        ),
        (
            MemberError::NoVoter(9).into(),
            "409 not_caught_up after_change none [id] the member is not a voter; promote it first id=9",
        ),
        (
            HistoryError::Compacted(Revision(5)).into(),
            "410 compacted after_reread none [compact_revision] the requested revision has been compacted; read the current state and continue from its revision compact_revision=5",
        ),
        (
            HistoryError::Future(Revision(5)).into(),
            "400 invalid_argument never none [errors,newest] the revision is in the future newest=5 in=query name=revision",
        ),
    ] {
        let error: HttpError = error;
        assert_eq!(summary(&error), expect);
    }
}

#[test]
fn throttling_codes_have_retry_after() {
    for code in ErrorCode::ALL {
        let later =
            matches!(code.status(), 429) || matches!(code, ErrorCode::Overloaded | ErrorCode::NotReady);
        assert_eq!(retry_after(*code).is_some(), later, "{code}");
    }
}
