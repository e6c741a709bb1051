//! Counting semaphores, with a fair wait queue and a fencing token for each holder. A claim gets all of the permits
//! that it requests or none.
//!
//! The claims are a [`crate::wait_queue`]. No waiter is granted while the one at the head does not fit, so large
//! requests do not starve. After the semaphore's name, there is one other key:
//!
//! | Key | Value | Notes |
//! |---|---|---|
//! | `s` | [`Limit`] | Exists while there are claims, or permanently if it was configured explicitly |
//!
//! Lowering the limit does not revoke permits; nothing is granted until the usage fits under the new limit. A waiter
//! that wants more than the limit is removed from the queue, because it would block the others forever.

mod operation;

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::command::Attach;
use coracle_store::limits::{KEY_OVERHEAD, META_BYTES, NAME_BYTES};
use coracle_store::{
    Cause, ContentType, Event, Family, Flaw, Key, Level, Principal, Record, Refusal as StoreRefusal,
    Revision, Selection, SessionId, Stake, Txn, View,
};

use crate::line::{self, Claimed, Counts, Line, Part, Terms, Waiter, decoded};
use crate::{Described, bounded, names, row, sweep};

pub use crate::line::{HOLDERS, WAITERS};
pub use operation::{Acquire, Claim, Hold, Limit, Operation, Outcome, Permits, Place, Refusal, Turn};

/// The result of reading a semaphore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    pub limit: u64,
    pub free: u64,
    /// The first [`MAX_LISTED_HOLDERS`] holders.
    pub holders: Vec<Hold>,
    pub more_holders: bool,
    pub waiters: Vec<Place>,
    /// The total number of waiters. `waiters` may be truncated at the caller's limit.
    pub waiting: usize,
}

/// The name of the resource type in API paths.
pub const NAME: &str = "semaphores";
/// The first byte of every semaphore key.
pub const FAMILY: Family = Family(b'm');
/// The maximum limit of a semaphore.
pub const PERMITS: u64 = 1_000_000;

const LIMIT: u8 = b's';
const RANK: u8 = 0;

impl Terms for Permits {
    const FAMILY: Family = FAMILY;

    fn units(&self) -> u64 {
        self.0
    }
}

type Semaphore = Line<Permits>;

/// Returns the state of a session's claim. For a waiter, the cost is the distance to the nearer end of the queue.
#[must_use]
pub fn poll(view: View<'_>, semaphore: &str, session: SessionId) -> Turn {
    let semaphore = Semaphore::new(semaphore);
    match semaphore.claim(view, session) {
        None => Turn::Gone,
        Some(Claimed::Hold(hold)) => Turn::Granted(hold),
        Some(Claimed::Wait(key, waiter)) => Turn::Waiting(semaphore.place(view, &key, waiter)),
    }
}

/// Returns the total number of permits, or `None` if the semaphore does not exist.
#[must_use]
pub fn limit(view: View<'_>, semaphore: &str) -> Option<u64> {
    limit_of(&Semaphore::new(semaphore), view).map(|limit| limit.limit)
}

/// Returns the prefix of all of a semaphore's keys, including the resource type byte.
#[must_use]
pub fn prefix(semaphore: &str) -> Vec<u8> {
    Semaphore::new(semaphore).prefix().to_vec()
}

/// Reads a semaphore with its first `limit` waiters. The positions list no blockers.
#[must_use]
pub fn read(view: View<'_>, name: &str, limit: usize) -> Option<Shown> {
    let semaphore = Semaphore::new(name);
    let counts = semaphore.counts(view);
    let Limit { limit: permits, .. } = limit_of(&semaphore, view)?;
    let places = (1..).zip(semaphore.waiters(view).take(limit));
    let (holders, more_holders) = semaphore.first_holds(view);
    Some(Shown {
        limit: permits,
        free: permits.saturating_sub(counts.used),
        holders,
        more_holders,
        waiters: places.map(|(position, (_, waiter))| waiter.place(position, Vec::new())).collect(),
        waiting: usize::try_from(counts.waiting).unwrap_or(usize::MAX),
    })
}

/// Lists up to `limit` names of semaphores that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, FAMILY, prefix, after, limit)
}

/// Identifies a session's hold or wait queue position on a semaphore.
#[must_use]
pub fn stake(name: &str, session: SessionId) -> Stake {
    Stake::under(session, names::object(FAMILY, name))
}

pub(crate) fn apply(txn: &mut Txn<'_>, _: &Principal, operation: Operation) -> Result<Outcome, StoreRefusal> {
    match operation {
        Operation::Acquire(wanted) => acquire(txn, wanted),
        Operation::Release(claim) => release(txn, &claim),
        Operation::Withdraw(claim) => Ok(withdraw(txn, &claim)),
        Operation::Transfer(claim, to) => transfer(txn, &claim, to),
        Operation::Break(name, reason) => break_holds(txn, &name, &reason),
        Operation::Configure(name, limit) => configure(txn, &name, limit),
    }
}

/// Checks that the fencing token belongs to a current hold.
pub(crate) fn check(view: View<'_>, name: &str, token: Revision) -> Result<(), StoreRefusal> {
    let semaphore = Semaphore::new(name);
    if semaphore.hold_of(view, token).is_some() {
        return Ok(());
    }
    Err(Refusal::FenceStale(semaphore.holds(view).next_back().map(|(_, hold)| hold.token)).into())
}

pub(crate) fn released(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], _: Cause) {
    let mut semaphores: BTreeMap<String, (Semaphore, u64, u64)> = BTreeMap::new();
    for (key, record) in gone {
        let Some((semaphore, name, part)) = Semaphore::of(key) else { continue };
        let (semaphore, waiters, units) = semaphores.entry(name).or_insert((semaphore, 0, 0));
        match part {
            Part::Wait => *waiters += 1,
            // The permits of a hold that was already broken are no longer counted.
            Part::Hold(token) if semaphore.stands(txn.view(), token) => {
                *units += decoded::<Hold>(&record.value).terms.0;
            }
            Part::Hold(_) | Part::Other(_) => {}
        }
    }
    let mut granted = Vec::new();
    for (semaphore, waiters, units) in semaphores.into_values() {
        semaphore.left(txn, waiters, units);
        move_up(txn, &semaphore, &mut granted);
    }
}

pub(crate) fn due(txn: &mut Txn<'_>, what: &[u8]) {
    let Some((name, rest)) = names::split(what) else { return };
    let semaphore = Semaphore::new(&name);
    match rest.first() {
        Some(&line::HOLD) => semaphore.clear_broken(txn, |_, _| {}),
        Some(&line::WAIT) => drop(advance(txn, &semaphore)),
        _ => line::forget_reason(txn, FAMILY, what),
    }
}

/// All operations except acquiring and configuring only release or move permits.
pub(crate) fn drains(operation: &Operation) -> bool {
    !matches!(operation, Operation::Acquire(_) | Operation::Configure(..))
}

/// Describes an event as `acquired`, `released`, `broken` or `expired` for a hold; `waiting`, `left`, `broken` (it
/// wants more than the limit) or `expired` for a waiter; and `limited` for the semaphore.
pub(crate) fn describe(event: &Event) -> Option<Described> {
    let (_, name, part) = Semaphore::of(&event.key)?;
    let (op, token) = match (part, &event.record, event.cause) {
        (Part::Hold(token), Some(_), _) => ("acquired", Some(token)),
        (Part::Hold(token), None, Cause::Broken) => ("broken", Some(token)),
        (Part::Hold(token), None, Cause::SessionExpired) => ("expired", Some(token)),
        (Part::Hold(token), None, Cause::Command | Cause::SessionClosed) => ("released", Some(token)),
        (Part::Wait, Some(_), _) => ("waiting", None),
        (Part::Wait, None, Cause::SessionExpired) => ("expired", None),
        (Part::Wait, None, Cause::Broken) => ("broken", None),
        (Part::Wait, None, _) => ("left", None),
        (Part::Other(LIMIT), Some(_), _) => ("limited", None),
        (Part::Other(_), ..) => return None,
    };
    let session = event.record.as_ref().or(event.previous.as_ref())?.session;
    Some(Described { family: NAME, op, name, item: None, session, token })
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(prefix(name))
}

fn limit_of(semaphore: &Semaphore, view: View<'_>) -> Option<Limit> {
    view.get(&semaphore.part(LIMIT)).map(|record| decoded(&record.value))
}

fn set_limit(txn: &mut Txn<'_>, semaphore: &Semaphore, limit: Limit) {
    txn.put(semaphore.part(LIMIT), row(&limit), ContentType::Binary, None);
}

fn acquire(txn: &mut Txn<'_>, wanted: Acquire) -> Result<Outcome, StoreRefusal> {
    let Acquire { semaphore: name, permits, limit: given, attach, owner, meta, wait } = wanted;
    bounded("semaphore", name.len(), 1, NAME_BYTES)?;
    bounded("owner", owner.len(), 0, NAME_BYTES)?;
    bounded("meta", meta.len(), 0, META_BYTES)?;
    in_range("permits", permits)?;
    given.map_or(Ok(()), |limit| in_range("limit", limit))?;
    let session = match &attach {
        Attach::Session(id) => *id,
        Attach::Private(open) => open.id,
        Attach::None | Attach::Keep => return Err(StoreRefusal::Malformed),
    };
    let (semaphore, view) = (Semaphore::new(&name), txn.view());
    // A repeated request refers to the same claim, even if the limit has changed since.
    match semaphore.claim(view, session) {
        Some(claimed) if claimed.terms().0 != permits => {
            return Err(Refusal::OtherClaim(claimed.terms().0).into());
        }
        Some(Claimed::Hold(hold)) => return Ok(Outcome::Held(hold)),
        Some(Claimed::Wait(key, waiter)) => {
            return Ok(Outcome::Waiting(semaphore.place(view, &key, waiter)));
        }
        None => {}
    }
    let known = limit_of(&semaphore, view);
    let limit = match (known, given) {
        (Some(Limit { limit, .. }), Some(given)) if limit != given => {
            return Err(Refusal::LimitMismatch(limit).into());
        }
        (Some(limit), _) => limit,
        (None, Some(limit)) => Limit { limit, stays: false },
        (None, None) => return Err(Refusal::NotFound.into()),
    };
    if permits > limit.limit {
        return Err(Refusal::LimitMismatch(limit.limit).into());
    }
    if matches!(attach, Attach::Session(_)) && view.session(session).is_none() {
        return Err(StoreRefusal::SessionExpired(session));
    }
    let mut counts = semaphore.counts(view);
    let free = counts.waiting == 0 && fits(counts, permits, limit);
    if !free && !wait {
        let left = limit.limit.saturating_sub(counts.used);
        return Err(Refusal::Exhausted(
            semaphore.blockers(view, &Permits(permits), None),
            left,
            counts.waiting,
        )
        .into());
    }
    if !free && counts.waiting >= WAITERS {
        return Err(Refusal::TooManyWaiters(WAITERS).into());
    }
    txn.attach(&attach, None)?;
    let made = if known.is_none() { 2 * (KEY_OVERHEAD + name.len()) } else { 0 };
    txn.make_room(KEY_OVERHEAD + 64 + name.len() + owner.len() + meta.len() + made)?;
    if known.is_none() {
        set_limit(txn, &semaphore, limit);
    }
    let terms = Permits(permits);
    let waiter = Waiter { session, owner, terms, since: txn.now(), meta, together: Vec::new() };
    let outcome = if free {
        Outcome::Held(semaphore.grant(txn, &mut counts, waiter))
    } else {
        let blockers = semaphore.blockers(txn.view(), &waiter.terms, None);
        semaphore.join(txn, &mut counts, &waiter, RANK);
        Outcome::Waiting(waiter.place(counts.waiting, blockers))
    };
    semaphore.set_counts(txn, counts);
    Ok(outcome)
}

fn in_range(what: &str, number: u64) -> Result<(), StoreRefusal> {
    if (1..=PERMITS).contains(&number) {
        return Ok(());
    }
    Err(StoreRefusal::OutOfBounds(what.into(), number.clamp(1, PERMITS), number))
}

fn fits(counts: Counts, permits: u64, limit: Limit) -> bool {
    let permits = if Flaw::PermitsBeyondLimit.is_on() { 1 } else { permits };
    counts.used.saturating_add(permits) <= limit.limit
}

fn advance(txn: &mut Txn<'_>, semaphore: &Semaphore) -> Vec<Hold> {
    let mut granted = Vec::new();
    move_up(txn, semaphore, &mut granted);
    granted
}

/// Grants waiters from the head of the queue while they fit. Deletes an idle semaphore's limit unless it was
/// configured.
fn move_up(txn: &mut Txn<'_>, semaphore: &Semaphore, granted: &mut Vec<Hold>) {
    let Some(limit) = limit_of(semaphore, txn.view()) else { return };
    let mut counts = semaphore.counts(txn.view());
    let (before, mut left) = (granted.len(), 0);
    while let Some((key, waiter)) = semaphore.first_waiter(txn.view()) {
        // The first waiter is granted by the entry that frees the permits, however many semaphores it affects.
        let done = granted.len() + left;
        if done > before && done >= sweep::step(txn) {
            sweep::go_on(txn, FAMILY, &semaphore.timer(&[line::WAIT]));
            break;
        }
        if waiter.terms.0 > limit.limit && txn.level() >= Level::TWO {
            semaphore.turn_away(txn, &mut counts, &key);
            left += 1;
        } else if fits(counts, waiter.terms.0, limit) {
            granted.push(semaphore.grant_waiting(txn, &mut counts, &key, waiter));
        } else {
            break;
        }
    }
    semaphore.set_counts(txn, counts);
    semaphore.tidy(txn);
    if !limit.stays && semaphore.is_idle(txn.view()) {
        txn.delete(&semaphore.part(LIMIT), Cause::Command);
    }
}

/// Removes one batch of the waiters that want more than `limit`, from anywhere in the queue. Any others are removed
/// when they reach the head.
fn turn_away(txn: &mut Txn<'_>, semaphore: &Semaphore, limit: u64) {
    let mut counts = semaphore.counts(txn.view());
    let line = semaphore.waiters(txn.view()).filter(|(_, waiter)| waiter.terms.0 > limit);
    let places: Vec<Key> = line.map(|(key, _)| key.clone()).take(sweep::step(txn)).collect();
    for place in &places {
        semaphore.turn_away(txn, &mut counts, place);
    }
    semaphore.set_counts(txn, counts);
}

fn end(txn: &mut Txn<'_>, semaphore: &Semaphore, hold: &Hold, cause: Cause) -> Result<(), StoreRefusal> {
    let mut counts = semaphore.counts(txn.view());
    semaphore.end(txn, &mut counts, hold, cause)?;
    semaphore.set_counts(txn, counts);
    Ok(())
}

fn release(txn: &mut Txn<'_>, claim: &Claim) -> Result<Outcome, StoreRefusal> {
    let semaphore = Semaphore::new(&claim.semaphore);
    let ended = match semaphore.claim(txn.view(), claim.session) {
        Some(Claimed::Wait(..)) if claim.token.is_none() => return Ok(withdraw(txn, claim)),
        Some(Claimed::Hold(hold)) if claim.token.is_none_or(|token| token == hold.token) => hold,
        _ => return Err(Refusal::NotHolder.into()),
    };
    end(txn, &semaphore, &ended, Cause::Command)?;
    Ok(Outcome::Freed(vec![ended], advance(txn, &semaphore)))
}

fn withdraw(txn: &mut Txn<'_>, claim: &Claim) -> Outcome {
    let semaphore = Semaphore::new(&claim.semaphore);
    let Some((key, _)) = semaphore.waiter(txn.view(), claim.session) else {
        return Outcome::Freed(Vec::new(), Vec::new());
    };
    let mut counts = semaphore.counts(txn.view());
    semaphore.leave(txn, &mut counts, &key);
    semaphore.set_counts(txn, counts);
    // The waiters behind a large request may fit now.
    Outcome::Freed(Vec::new(), advance(txn, &semaphore))
}

fn transfer(txn: &mut Txn<'_>, claim: &Claim, to: SessionId) -> Result<Outcome, StoreRefusal> {
    let (semaphore, view) = (Semaphore::new(&claim.semaphore), txn.view());
    let hold = match semaphore.claim(view, claim.session) {
        Some(Claimed::Hold(hold)) if claim.token.is_none_or(|token| token == hold.token) => hold,
        _ => return Err(Refusal::NotHolder.into()),
    };
    let owner = view.session(to).ok_or(StoreRefusal::SessionExpired(to))?.name.clone();
    let mut counts = semaphore.counts(view);
    let (meta, since) = (hold.meta.clone(), txn.now());
    let mut claimant = Waiter { session: to, owner, terms: hold.terms, since, meta, together: Vec::new() };
    match semaphore.claim(view, to) {
        None => {}
        Some(Claimed::Wait(key, waiter)) if waiter.terms == hold.terms => {
            semaphore.leave(txn, &mut counts, &key);
            claimant = waiter;
        }
        Some(claimed) => return Err(Refusal::OtherClaim(claimed.terms().0).into()),
    }
    txn.attach(&Attach::Session(to), None)?;
    semaphore.end(txn, &mut counts, &hold, Cause::Command)?;
    let mut granted = vec![semaphore.grant(txn, &mut counts, claimant)];
    semaphore.set_counts(txn, counts);
    granted.extend(advance(txn, &semaphore));
    Ok(Outcome::Freed(vec![hold], granted))
}

fn break_holds(txn: &mut Txn<'_>, name: &str, reason: &str) -> Result<Outcome, StoreRefusal> {
    bounded("reason", reason.len(), 0, NAME_BYTES)?;
    let semaphore = Semaphore::new(name);
    let Some(limit) = limit_of(&semaphore, txn.view()) else { return Err(Refusal::NotFound.into()) };
    let most = sweep::step(txn);
    let holds = semaphore.holds(txn.view()).map(|(_, hold)| hold).take(most.saturating_add(1));
    let mut holds: Vec<Hold> = holds.collect();
    let are_many = holds.len() > most;
    if are_many {
        holds.truncate(most);
        semaphore.break_all(txn, reason)?;
        let counts = semaphore.counts(txn.view());
        semaphore.set_counts(txn, Counts { used: 0, ..counts });
    } else {
        for hold in &holds {
            end(txn, &semaphore, hold, Cause::Broken)?;
            semaphore.note_broken(txn, hold, reason);
        }
    }
    if limit.stays {
        set_limit(txn, &semaphore, Limit { stays: false, ..limit });
    }
    let granted = advance(txn, &semaphore);
    Ok(if are_many { Outcome::BrokenMany(holds, granted) } else { Outcome::Freed(holds, granted) })
}

fn configure(txn: &mut Txn<'_>, name: &str, limit: u64) -> Result<Outcome, StoreRefusal> {
    bounded("semaphore", name.len(), 1, NAME_BYTES)?;
    in_range("limit", limit)?;
    let semaphore = Semaphore::new(name);
    let before = limit_of(&semaphore, txn.view());
    let is_new = before.is_none();
    if is_new {
        txn.make_room(KEY_OVERHEAD + name.len() + 16)?;
    }
    set_limit(txn, &semaphore, Limit { limit, stays: true });
    if txn.level() >= Level::TWO && before.is_some_and(|before| limit < before.limit) {
        turn_away(txn, &semaphore, limit);
    }
    let granted = advance(txn, &semaphore);
    Ok(Outcome::Configured(limit, is_new, granted))
}
