//! Exclusive and shared locks, with a fair wait queue and fencing tokens.
//!
//! A lock exists while it is held or configured. A free lock has no waiters, unless it is temporarily closed or the
//! claim at the head of its queue also needs other locks. The claims are a [`crate::wait_queue`]. Waiters are ordered
//! by arrival, except that an upgrade from shared to exclusive goes first. After the lock's name, the other keys are:
//!
//! | Key | Value | Notes |
//! |---|---|---|
//! | `s` | [`Config`] | Only if it is not the default |
//! | `d` | [`LockClosure`] | Only while the lock is closed, after an expiry or a hold shorter than `min_hold` |
//!
//! The entry that frees a lock also grants it ([`grant`]) to the first waiter. If that claim is shared, the shared
//! claims directly behind it are granted too. A new claim is granted immediately if the lock is free, or if both the
//! claim and the current holds are shared and the queue is empty. A queued writer therefore blocks later readers.
//!
//! A claim on several locks waits in all of their queues. It is granted in a single entry, once it is at the head of
//! every queue and every lock admits it.

mod acquire;
mod config;
mod deadlock;
mod grant;
pub(crate) mod nesting;
mod operation;

use std::sync::Arc;

use coracle_store::command::Attach;
use coracle_store::{
    Cause, ClaimedResource, Event, InjectedBug, Key, Principal, Record, Rejection as StoreRejection,
    ResourceType, Revision, Selection, SessionId, Timestamp, Txn, View,
};

use crate::shared::{incremental, names};
use crate::wait_queue::{ClaimCounts, ClaimKeyKind, ClaimTerms, SessionClaim, WaitQueue};
use crate::{EventDescription, check_bounds, wait_queue};
use coracle_store::limits::NAME_BYTES;

pub use crate::wait_queue::{MAX_LISTED_HOLDERS, MAX_WAITERS};
pub use config::{ClosureRule, LockClosure, closure, settings_key};
pub use nesting::MAX_ENCLOSING_SESSIONS;
pub use operation::{
    Acquire, AcquireMany, Config, DeadlockLink, Hold, LockClaimRef, LockClaimState, LockPosition, Mode,
    MultiLockClaimState, Operation, Outcome, Rejection,
};

/// The result of reading a lock: its holders, and its waiters in grant order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockDetails {
    /// The first [`MAX_LISTED_HOLDERS`] holders.
    pub holders: Vec<Hold>,
    pub more_holders: bool,
    pub waiters: Vec<LockPosition>,
    /// The total number of waiters. `waiters` may be truncated at the caller's limit.
    pub waiting: usize,
    pub config: Option<Config>,
    /// Nothing is granted before this time.
    pub closed_until: Option<Timestamp>,
}

/// The name of the resource type in API paths.
pub const NAME: &str = "locks";
/// The first byte of every lock key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'l');
/// Maximum number of locks in one claim.
pub const MAX_LOCKS_PER_CLAIM: usize = 32;
/// Maximum `lock_delay` (how long a lock stays closed after an expiry), in milliseconds.
pub const MAX_LOCK_DELAY_MS: u64 = 60_000;
/// Maximum `min_hold` and `max_hold`, in milliseconds.
pub const MAX_HOLD_MS: u64 = 86_400_000;

impl ClaimTerms for Mode {
    const RESOURCE_TYPE: ResourceType = RESOURCE_TYPE;

    fn is_compatible_with(&self, other: &Self) -> bool {
        (*self, *other) == (Self::Shared, Self::Shared)
    }

    fn on_waiter_deleted(txn: &mut Txn<'_>, key: &Key, record: &Record) {
        nesting::unindex(txn, key, record);
    }
}

type Lock = WaitQueue<Mode>;

/// Returns the state of a session's claim. For a waiter, the cost is the distance to the nearer end of the queue.
#[must_use]
pub fn poll(view: View<'_>, lock: &str, session: SessionId) -> LockClaimState {
    let lock = Lock::new(lock);
    match lock.claim(view, session) {
        None => LockClaimState::Gone,
        Some(SessionClaim::Hold(hold)) => LockClaimState::Granted(hold),
        Some(SessionClaim::Wait(key, waiter)) => {
            LockClaimState::Waiting(grant::position(&lock, view, &key, waiter))
        }
    }
}

/// Returns the state of a session's request to convert its hold to `mode`.
#[must_use]
pub fn poll_convert(view: View<'_>, lock: &str, session: SessionId, mode: Mode) -> LockClaimState {
    match (poll(view, lock, session), Lock::new(lock).waiter(view, session)) {
        (LockClaimState::Granted(hold), Some((key, waiter))) if hold.terms != mode => {
            LockClaimState::Waiting(grant::upgrade_position(&Lock::new(lock), view, &key, waiter))
        }
        (LockClaimState::Granted(hold), None) if hold.terms != mode => LockClaimState::Gone,
        (turn, _) => turn,
    }
}

/// Returns the state of a session's claim on several locks.
#[must_use]
pub fn poll_many(view: View<'_>, names: &[Box<str>], session: SessionId) -> MultiLockClaimState {
    let mut holds = Vec::new();
    let mut farthest: Option<LockPosition> = None;
    for name in names {
        match poll(view, name, session) {
            LockClaimState::Gone => return MultiLockClaimState::Gone,
            LockClaimState::Granted(hold) => holds.push((name.clone(), hold)),
            LockClaimState::Waiting(position) => {
                farthest = Some(match farthest.take() {
                    Some(other) => grant::merge_positions(other, position),
                    None => position,
                });
            }
        }
    }

    match farthest {
        Some(position) => MultiLockClaimState::Waiting(position),
        None => MultiLockClaimState::Granted(holds),
    }
}

/// Returns whether the session does not wait for `lock`, or waits with a claim on exactly the locks `together`. An
/// empty `together` means a claim on this lock alone.
#[must_use]
pub fn waits_only_for(view: View<'_>, lock: &str, session: SessionId, together: &[Box<str>]) -> bool {
    Lock::new(lock).waiter(view, session).is_none_or(|(_, waiter)| waiter.together == together)
}

/// Returns the prefix of all of a lock's keys, including the resource type byte.
#[must_use]
pub fn prefix(lock: &str) -> Vec<u8> {
    Lock::new(lock).prefix().to_vec()
}

/// Reads a lock with its first `limit` waiters. Returns `None` if it has no holders, waiters or configuration and is
/// not closed. The positions list no blockers, because those are the holders.
#[must_use]
pub fn read(view: View<'_>, name: &str, limit: usize) -> Option<LockDetails> {
    let lock = Lock::new(name);
    let (holders, more_holders) = lock.first_holds(view);
    let places = (1..).zip(lock.waiters(view).take(limit));
    let waiters: Vec<LockPosition> =
        places.map(|(position, (_, waiter))| waiter.into_position(position, Vec::new())).collect();
    let waiting = usize::try_from(lock.counts(view).waiting).unwrap_or(usize::MAX);
    let config = config::get(&lock, view);
    let closed_until = config::closed_until(&lock, view);
    let is_there = !holders.is_empty() || waiting > 0 || config.is_some() || closed_until.is_some();
    is_there.then_some(LockDetails { holders, more_holders, waiters, waiting, config, closed_until })
}

/// Returns the length of a lock's wait queue. The cost does not depend on the length.
#[must_use]
pub fn waiting(view: View<'_>, name: &str) -> u64 {
    Lock::new(name).counts(view).waiting
}

/// Lists up to `limit` names of locks that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

/// Identifies a session's hold or wait queue position on a lock.
#[must_use]
pub fn claimed_resource(name: &str, session: SessionId) -> ClaimedResource {
    ClaimedResource::prefix(session, names::object_prefix(RESOURCE_TYPE, name))
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    _: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    match operation {
        Operation::Acquire(request) if request.convert => acquire::convert(txn, request),
        Operation::Acquire(request) => acquire::acquire(txn, request),
        Operation::AcquireMany(request) => acquire::acquire_many(txn, request),
        Operation::Release(claim) => release(txn, &claim),
        Operation::Withdraw(claim) => Ok(withdraw(txn, &claim)),
        Operation::Transfer(claim, to) => transfer(txn, &claim, to),
        Operation::Break { name, reason } => break_holds(txn, &name, &reason),
        Operation::Configure(name, config) => config::configure(txn, &name, config),
    }
}

/// Checks that the fencing token belongs to a current hold of the lock.
pub(crate) fn check(view: View<'_>, name: &str, token: Revision) -> Result<(), StoreRejection> {
    let lock = Lock::new(name);
    if lock.hold_by_token(view, token).is_some()
        || (InjectedBug::GuardTakesOldToken.is_on() && !lock.is_idle(view))
    {
        return Ok(());
    }
    Err(Rejection::FenceStale(lock.holds(view).next_back().map(|(_, hold)| hold.token)).into())
}

/// Checks that no current hold has a fencing token greater than `max`.
pub(crate) fn check_tokens_up_to(view: View<'_>, name: &str, max: Revision) -> Result<(), StoreRejection> {
    match Lock::new(name).holds(view).next_back() {
        Some((_, newest)) if newest.token > max => Err(Rejection::FenceStale(Some(newest.token)).into()),
        _ => Ok(()),
    }
}

/// Corrects the counts and grants the next waiters, after the store has deleted the claims of ended sessions.
pub(crate) fn on_sessions_ended(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], cause: Cause) {
    grant::on_sessions_ended(txn, gone, cause);
}

pub(crate) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    config::on_timer(txn, what);
}

/// All operations except acquiring and configuring only shorten the queue or move a hold.
pub(crate) fn drains(operation: &Operation) -> bool {
    match operation {
        Operation::Acquire(_) | Operation::AcquireMany(_) | Operation::Configure(..) => false,
        Operation::Release(_)
        | Operation::Withdraw(_)
        | Operation::Transfer(..)
        | Operation::Break { .. } => true,
    }
}

/// Describes an event as one of:
///
/// - hold: `acquired`, `converted`, `counted`, `overdue`, `released`, `broken`, `expired`
/// - waiter: `waiting`, `left` (withdrawn, or granted if the same change has `acquired`), `expired`
/// - lock: `closed`, `open`, `configured`
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (_, name, part) = Lock::parse_key(&event.key)?;
    let hold = |record: &Option<Arc<Record>>| {
        record.as_ref().map(|record| wait_queue::decoded::<Hold>(&record.value))
    };

    let (op, token) = match (part, &event.record, event.cause) {
        (ClaimKeyKind::Hold(token), Some(_), _) => {
            let op = match (hold(&event.previous), hold(&event.record)) {
                (Some(was), Some(is)) if was.terms != is.terms => "converted",
                (Some(was), Some(is)) if !was.overdue && is.overdue => "overdue",
                (Some(_), Some(_)) => "counted",
                _ => "acquired",
            };
            (op, Some(token))
        }
        (ClaimKeyKind::Hold(token), None, Cause::Broken) => ("broken", Some(token)),
        (ClaimKeyKind::Hold(token), None, Cause::SessionExpired | Cause::Expired) => ("expired", Some(token)),
        (ClaimKeyKind::Hold(token), None, Cause::Command | Cause::SessionClosed) => ("released", Some(token)),
        (ClaimKeyKind::Wait, Some(_), _) => ("waiting", None),
        (ClaimKeyKind::Wait, None, Cause::SessionExpired) => ("expired", None),
        (ClaimKeyKind::Wait, None, _) => ("left", None),
        (ClaimKeyKind::Other(config::CLOSED), Some(_), _) => ("closed", None),
        (ClaimKeyKind::Other(config::CLOSED), None, _) => ("open", None),
        (ClaimKeyKind::Other(config::CONFIG), ..) => ("configured", None),
        (ClaimKeyKind::Other(_), ..) => return None,
    };

    let session = event.record.as_ref().or(event.previous.as_ref())?.session();
    Some(EventDescription { family: NAME, op, name, item: None, session, token })
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(prefix(name))
}

fn release(txn: &mut Txn<'_>, claim: &LockClaimRef) -> Result<Outcome, StoreRejection> {
    let lock = Lock::new(&claim.lock);
    let ended = match lock.claim(txn.view(), claim.session) {
        Some(SessionClaim::Wait(key, waiter)) if claim.token.is_none() => {
            return Ok(Outcome::Freed {
                ended: Vec::new(),
                granted: grant::withdraw(txn, lock, &key, &waiter),
            });
        }
        Some(SessionClaim::Hold(hold)) if claim.token.is_none_or(|token| token == hold.token) => hold,
        _ => return Err(Rejection::NotHolder.into()),
    };

    if ended.count > 1 {
        let hold = Hold { count: ended.count - 1, ..ended };
        lock.set_hold(txn, &hold);
        return Ok(Outcome::StillHeld(hold));
    }
    if lock.has_at_most_keys(txn.view(), 1) {
        // The hold is the lock's only key, so there are no waiters to grant and no configuration to apply.
        lock.end_hold(txn, &mut ClaimCounts::default(), &ended, Cause::Command)?;
        config::clear_overdue(txn, &lock, &ended);
        return Ok(Outcome::Freed { ended: vec![ended], granted: Vec::new() });
    }

    grant::end_hold(txn, &lock, &ended, Cause::Command)?;
    Ok(Outcome::Freed { ended: vec![ended], granted: grant::grant_waiters(txn, lock) })
}

fn withdraw(txn: &mut Txn<'_>, claim: &LockClaimRef) -> Outcome {
    let lock = Lock::new(&claim.lock);
    match lock.waiter(txn.view(), claim.session) {
        // If a writer gives up, the readers behind it can join the current readers.
        Some((key, waiter)) => {
            Outcome::Freed { ended: Vec::new(), granted: grant::withdraw(txn, lock, &key, &waiter) }
        }
        None => Outcome::Freed { ended: Vec::new(), granted: Vec::new() },
    }
}

/// Transfers a hold to the session `to`. If that session was waiting, it keeps the owner and note of its own claim.
/// Otherwise it inherits the hold's note, and its session name becomes the owner.
fn transfer(txn: &mut Txn<'_>, claim: &LockClaimRef, to: SessionId) -> Result<Outcome, StoreRejection> {
    let lock = Lock::new(&claim.lock);
    let view = txn.view();
    let hold = match lock.claim(view, claim.session) {
        Some(SessionClaim::Hold(hold)) if claim.token.is_none_or(|token| token == hold.token) => hold,
        _ => return Err(Rejection::NotHolder.into()),
    };
    let owner = view.session(to).ok_or(StoreRejection::SessionExpired(to))?.name.clone();

    let mut counts = lock.counts(view);
    let terms = hold.terms;
    let meta = hold.meta.clone();
    let since = txn.now();
    let mut claimant = wait_queue::WaitingClaim {
        session: to,
        owner,
        terms,
        since,
        meta,
        together: Vec::new(),
        within: None,
    };

    match lock.claim(view, to) {
        None => {}
        Some(SessionClaim::Wait(_, waiter)) if !waiter.together.is_empty() => {
            return Err(Rejection::OtherClaim(claim.lock.clone()).into());
        }
        Some(SessionClaim::Wait(position, waiter)) if waiter.terms == hold.terms => {
            lock.dequeue(txn, &mut counts, &position);
            claimant = waiter;
        }
        Some(SessionClaim::Wait(_, waiter)) => return Err(Rejection::ModeMismatch(waiter.terms).into()),
        Some(SessionClaim::Hold(own)) => return Err(Rejection::Held(vec![own], counts.waiting).into()),
    }

    txn.attach(&Attach::Session(to), None)?;
    lock.set_counts(txn, counts);
    grant::end_hold_without_delay(txn, &lock, &hold, Cause::Command)?;
    let mut granted = vec![grant::grant_directly(txn, &lock, claimant)];
    granted.extend(grant::grant_waiters(txn, lock));
    deadlock::check(txn.view(), to)?;

    Ok(Outcome::Freed { ended: vec![hold], granted })
}

fn break_holds(txn: &mut Txn<'_>, name: &str, reason: &str) -> Result<Outcome, StoreRejection> {
    check_bounds("reason", reason.len(), 0, NAME_BYTES)?;

    let lock = Lock::new(name);
    let most = incremental::batch_size(txn);
    let holds = lock.holds(txn.view()).map(|(_, hold)| hold).take(most.saturating_add(1));
    let mut holds: Vec<Hold> = holds.collect();
    let was_closed = txn.level().break_ends_lock_delay() && config::reopen(txn, &lock);
    if holds.is_empty() && !was_closed {
        return Err(Rejection::NotFound.into());
    }

    if holds.len() > most {
        holds.truncate(most);
        lock.break_all(txn, reason)?;
        grant::cancel_upgrade(txn, &lock);
        return Ok(Outcome::BrokenMany { ended: holds, granted: grant::grant_waiters(txn, lock) });
    }

    for hold in &holds {
        grant::end_hold_without_delay(txn, &lock, hold, Cause::Broken)?;
        lock.record_break_reason(txn, hold, reason);
    }
    Ok(Outcome::Freed { ended: holds, granted: grant::grant_waiters(txn, lock) })
}
