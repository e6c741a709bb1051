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
mod advance;
mod config;
mod cycle;
mod operation;

use std::sync::Arc;

use coracle_store::command::Attach;
use coracle_store::{
    Cause, Event, Family, Flaw, Key, Level, Principal, Record, Refusal as StoreRefusal, Revision, Selection,
    SessionId, Stake, Timestamp, Txn, View,
};

use crate::line::{Claimed, Counts, Line, Part, Terms};
use crate::{Described, bounded, line, names, sweep};
use coracle_store::limits::NAME_BYTES;

pub use crate::line::{HOLDERS, WAITERS};
pub use config::{Closure, Rule, closure};
pub use cycle::Link;
pub use operation::{
    Acquire, AcquireMany, Claim, Config, Hold, Mode, Operation, Outcome, Place, Refusal, Turn, TurnOfMany,
};

/// The result of reading a lock: its holders, and its waiters in grant order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// The first [`MAX_LISTED_HOLDERS`] holders.
    pub holders: Vec<Hold>,
    pub more_holders: bool,
    pub waiters: Vec<Place>,
    /// The total number of waiters. `waiters` may be truncated at the caller's limit.
    pub waiting: usize,
    pub config: Option<Config>,
    /// Nothing is granted before this time.
    pub closed_until: Option<Timestamp>,
}

/// The name of the resource type in API paths.
pub const NAME: &str = "locks";
/// The first byte of every lock key.
pub const FAMILY: Family = Family(b'l');
/// Maximum number of locks in one claim.
pub const TOGETHER: usize = 32;
/// Maximum `lock_delay` (how long a lock stays closed after an expiry), in milliseconds.
pub const DELAY_MS: u64 = 60_000;
/// Maximum `min_hold` and `max_hold`, in milliseconds.
pub const HOLD_MS: u64 = 86_400_000;

impl Terms for Mode {
    const FAMILY: Family = FAMILY;

    fn shares(&self, other: &Self) -> bool {
        (*self, *other) == (Self::Shared, Self::Shared)
    }
}

type Lock = Line<Mode>;

/// Returns the state of a session's claim. For a waiter, the cost is the distance to the nearer end of the queue.
#[must_use]
pub fn poll(view: View<'_>, lock: &str, session: SessionId) -> Turn {
    let lock = Lock::new(lock);
    match lock.claim(view, session) {
        None => Turn::Gone,
        Some(Claimed::Hold(hold)) => Turn::Granted(hold),
        Some(Claimed::Wait(key, waiter)) => Turn::Waiting(advance::place(&lock, view, &key, waiter)),
    }
}

/// Returns the state of a session's request to convert its hold to `mode`.
#[must_use]
pub fn poll_convert(view: View<'_>, lock: &str, session: SessionId, mode: Mode) -> Turn {
    match (poll(view, lock, session), Lock::new(lock).waiter(view, session)) {
        (Turn::Granted(hold), Some((key, waiter))) if hold.terms != mode => {
            Turn::Waiting(advance::place_of_convert(&Lock::new(lock), view, &key, waiter))
        }
        (Turn::Granted(hold), None) if hold.terms != mode => Turn::Gone,
        (turn, _) => turn,
    }
}

/// Returns the state of a session's claim on several locks.
#[must_use]
pub fn poll_many(view: View<'_>, names: &[Box<str>], session: SessionId) -> TurnOfMany {
    let mut holds = Vec::new();
    let mut farthest: Option<Place> = None;
    for name in names {
        match poll(view, name, session) {
            Turn::Gone => return TurnOfMany::Gone,
            Turn::Granted(hold) => holds.push((name.clone(), hold)),
            Turn::Waiting(place) => {
                farthest = Some(match farthest.take() {
                    Some(other) => advance::farther(other, place),
                    None => place,
                });
            }
        }
    }
    match farthest {
        Some(place) => TurnOfMany::Waiting(place),
        None => TurnOfMany::Granted(holds),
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
pub fn read(view: View<'_>, name: &str, limit: usize) -> Option<Shown> {
    let lock = Lock::new(name);
    let (holders, more_holders) = lock.first_holds(view);
    let places = (1..).zip(lock.waiters(view).take(limit));
    let waiters: Vec<Place> =
        places.map(|(position, (_, waiter))| waiter.place(position, Vec::new())).collect();
    let waiting = usize::try_from(lock.counts(view).waiting).unwrap_or(usize::MAX);
    let (config, closed_until) = (config::of(&lock, view), config::closed(&lock, view));
    let is_there = !holders.is_empty() || waiting > 0 || config.is_some() || closed_until.is_some();
    is_there.then_some(Shown { holders, more_holders, waiters, waiting, config, closed_until })
}

/// Returns the length of a lock's wait queue. The cost does not depend on the length.
#[must_use]
pub fn waiting(view: View<'_>, name: &str) -> u64 {
    Lock::new(name).counts(view).waiting
}

/// Lists up to `limit` names of locks that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, FAMILY, prefix, after, limit)
}

/// Identifies a session's hold or wait queue position on a lock.
#[must_use]
pub fn stake(name: &str, session: SessionId) -> Stake {
    Stake::under(session, names::object(FAMILY, name))
}

pub(crate) fn apply(txn: &mut Txn<'_>, _: &Principal, operation: Operation) -> Result<Outcome, StoreRefusal> {
    match operation {
        Operation::Acquire(wanted) if wanted.convert => acquire::convert(txn, wanted),
        Operation::Acquire(wanted) => acquire::acquire(txn, wanted),
        Operation::AcquireMany(wanted) => acquire::acquire_many(txn, wanted),
        Operation::Release(claim) => release(txn, &claim),
        Operation::Withdraw(claim) => Ok(withdraw(txn, &claim)),
        Operation::Transfer(claim, to) => transfer(txn, &claim, to),
        Operation::Break(name, reason) => break_holds(txn, &name, &reason),
        Operation::Configure(name, config) => config::configure(txn, &name, config),
    }
}

/// Checks that the fencing token belongs to a current hold of the lock.
pub(crate) fn check(view: View<'_>, name: &str, token: Revision) -> Result<(), StoreRefusal> {
    let lock = Lock::new(name);
    if lock.hold_of(view, token).is_some() || (Flaw::GuardTakesOldToken.is_on() && !lock.is_idle(view)) {
        return Ok(());
    }
    Err(Refusal::FenceStale(lock.holds(view).next_back().map(|(_, hold)| hold.token)).into())
}

/// Corrects the counts and grants the next waiters, after the store has deleted the claims of ended sessions.
pub(crate) fn released(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], cause: Cause) {
    advance::released(txn, gone, cause);
}

pub(crate) fn due(txn: &mut Txn<'_>, what: &[u8]) {
    config::due(txn, what);
}

/// All operations except acquiring and configuring only shorten the queue or move a hold.
pub(crate) fn drains(operation: &Operation) -> bool {
    match operation {
        Operation::Acquire(_) | Operation::AcquireMany(_) | Operation::Configure(..) => false,
        Operation::Release(_) | Operation::Withdraw(_) | Operation::Transfer(..) | Operation::Break(..) => {
            true
        }
    }
}

/// Describes an event as one of:
///
/// - hold: `acquired`, `converted`, `counted`, `overdue`, `released`, `broken`, `expired`
/// - waiter: `waiting`, `left` (withdrawn, or granted if the same change has `acquired`), `expired`
/// - lock: `closed`, `open`, `configured`
pub(crate) fn describe(event: &Event) -> Option<Described> {
    let (_, name, part) = Lock::of(&event.key)?;
    let hold =
        |record: &Option<Arc<Record>>| record.as_ref().map(|record| line::decoded::<Hold>(&record.value));
    let (op, token) = match (part, &event.record, event.cause) {
        (Part::Hold(token), Some(_), _) => {
            let op = match (hold(&event.previous), hold(&event.record)) {
                (Some(was), Some(is)) if was.terms != is.terms => "converted",
                (Some(was), Some(is)) if !was.overdue && is.overdue => "overdue",
                (Some(_), Some(_)) => "counted",
                _ => "acquired",
            };
            (op, Some(token))
        }
        (Part::Hold(token), None, Cause::Broken) => ("broken", Some(token)),
        (Part::Hold(token), None, Cause::SessionExpired) => ("expired", Some(token)),
        (Part::Hold(token), None, Cause::Command | Cause::SessionClosed) => ("released", Some(token)),
        (Part::Wait, Some(_), _) => ("waiting", None),
        (Part::Wait, None, Cause::SessionExpired) => ("expired", None),
        (Part::Wait, None, _) => ("left", None),
        (Part::Other(config::CLOSED), Some(_), _) => ("closed", None),
        (Part::Other(config::CLOSED), None, _) => ("open", None),
        (Part::Other(config::CONFIG), ..) => ("configured", None),
        (Part::Other(_), ..) => return None,
    };
    let session = event.record.as_ref().or(event.previous.as_ref())?.session;
    Some(Described { family: NAME, op, name, item: None, session, token })
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(prefix(name))
}

fn release(txn: &mut Txn<'_>, claim: &Claim) -> Result<Outcome, StoreRefusal> {
    let lock = Lock::new(&claim.lock);
    let ended = match lock.claim(txn.view(), claim.session) {
        Some(Claimed::Wait(key, waiter)) if claim.token.is_none() => {
            return Ok(Outcome::Freed(Vec::new(), advance::leave(txn, lock, &key, &waiter)));
        }
        Some(Claimed::Hold(hold)) if claim.token.is_none_or(|token| token == hold.token) => hold,
        _ => return Err(Refusal::NotHolder.into()),
    };
    if ended.count > 1 {
        let hold = Hold { count: ended.count - 1, ..ended };
        lock.set_hold(txn, &hold);
        return Ok(Outcome::StillHeld(hold));
    }
    if lock.has_at_most(txn.view(), 1) {
        // The hold is the lock's only key, so there are no waiters to grant and no configuration to apply.
        lock.end(txn, &mut Counts::default(), &ended, Cause::Command)?;
        config::clear_overdue(txn, &lock, &ended);
        return Ok(Outcome::Freed(vec![ended], Vec::new()));
    }
    advance::end(txn, &lock, &ended, Cause::Command)?;
    Ok(Outcome::Freed(vec![ended], advance::advance(txn, lock)))
}

fn withdraw(txn: &mut Txn<'_>, claim: &Claim) -> Outcome {
    let lock = Lock::new(&claim.lock);
    match lock.waiter(txn.view(), claim.session) {
        // If a writer gives up, the readers behind it can join the current readers.
        Some((key, waiter)) => Outcome::Freed(Vec::new(), advance::leave(txn, lock, &key, &waiter)),
        None => Outcome::Freed(Vec::new(), Vec::new()),
    }
}

/// Transfers a hold to the session `to`. If that session was waiting, it keeps the owner and note of its own claim.
/// Otherwise it inherits the hold's note, and its session name becomes the owner.
fn transfer(txn: &mut Txn<'_>, claim: &Claim, to: SessionId) -> Result<Outcome, StoreRefusal> {
    let (lock, view) = (Lock::new(&claim.lock), txn.view());
    let hold = match lock.claim(view, claim.session) {
        Some(Claimed::Hold(hold)) if claim.token.is_none_or(|token| token == hold.token) => hold,
        _ => return Err(Refusal::NotHolder.into()),
    };
    let owner = view.session(to).ok_or(StoreRefusal::SessionExpired(to))?.name.clone();
    let mut counts = lock.counts(view);
    let (terms, meta, since) = (hold.terms, hold.meta.clone(), txn.now());
    let mut claimant = line::Waiter { session: to, owner, terms, since, meta, together: Vec::new() };
    match lock.claim(view, to) {
        None => {}
        Some(Claimed::Wait(_, waiter)) if !waiter.together.is_empty() => {
            return Err(Refusal::OtherClaim(claim.lock.clone()).into());
        }
        Some(Claimed::Wait(place, waiter)) if waiter.terms == hold.terms => {
            lock.leave(txn, &mut counts, &place);
            claimant = waiter;
        }
        Some(Claimed::Wait(_, waiter)) => return Err(Refusal::ModeMismatch(waiter.terms).into()),
        Some(Claimed::Hold(own)) => return Err(Refusal::Held(vec![own], counts.waiting).into()),
    }
    txn.attach(&Attach::Session(to), None)?;
    lock.set_counts(txn, counts);
    advance::end_now(txn, &lock, &hold, Cause::Command)?;
    let mut granted = vec![advance::grant(txn, &lock, claimant)];
    granted.extend(advance::advance(txn, lock));
    cycle::check(txn.view(), to)?;
    Ok(Outcome::Freed(vec![hold], granted))
}

fn break_holds(txn: &mut Txn<'_>, name: &str, reason: &str) -> Result<Outcome, StoreRefusal> {
    bounded("reason", reason.len(), 0, NAME_BYTES)?;
    let lock = Lock::new(name);
    let most = sweep::step(txn);
    let holds = lock.holds(txn.view()).map(|(_, hold)| hold).take(most.saturating_add(1));
    let mut holds: Vec<Hold> = holds.collect();
    let was_closed = txn.level() >= Level::FOUR && config::open(txn, &lock);
    if holds.is_empty() && !was_closed {
        return Err(Refusal::NotFound.into());
    }
    if holds.len() > most {
        holds.truncate(most);
        lock.break_all(txn, reason)?;
        advance::forget_converting(txn, &lock);
        return Ok(Outcome::BrokenMany(holds, advance::advance(txn, lock)));
    }
    for hold in &holds {
        advance::end_now(txn, &lock, hold, Cause::Broken)?;
        lock.note_broken(txn, hold, reason);
    }
    Ok(Outcome::Freed(holds, advance::advance(txn, lock)))
}
