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
    Cause, ClaimedResource, ContentType, Event, InjectedBug, Key, Principal, Purpose, Record,
    Rejection as StoreRejection, ResourceType, Revision, Selection, SessionId, Txn, View,
};

use crate::shared::{incremental, names};
use crate::wait_queue::{
    self, ClaimCounts, ClaimKeyKind, ClaimTerms, SessionClaim, WaitQueue, WaitingClaim, decoded,
};
use crate::{EventDescription, check_bounds, encode_value};

pub use crate::wait_queue::{MAX_LISTED_HOLDERS, MAX_WAITERS};
pub use operation::{
    Acquire, Hold, Limit, Operation, Outcome, PermitClaimRef, Permits, Rejection, SemaphoreClaimState,
    SemaphorePosition,
};

/// The result of reading a semaphore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SemaphoreDetails {
    pub limit: u64,
    pub free: u64,
    /// The first [`MAX_LISTED_HOLDERS`] holders.
    pub holders: Vec<Hold>,
    pub more_holders: bool,
    pub waiters: Vec<SemaphorePosition>,
    /// The total number of waiters. `waiters` may be truncated at the caller's limit.
    pub waiting: usize,
}

/// The name of the resource type in API paths.
pub const NAME: &str = "semaphores";
/// The first byte of every semaphore key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'm');
/// The maximum limit of a semaphore.
pub const MAX_PERMITS: u64 = 1_000_000;

const LIMIT: u8 = b's';
const RANK: u8 = 0;

impl ClaimTerms for Permits {
    const RESOURCE_TYPE: ResourceType = RESOURCE_TYPE;

    fn units(&self) -> u64 {
        self.0
    }
}

type Semaphore = WaitQueue<Permits>;

/// Returns the state of a session's claim. For a waiter, the cost is the distance to the nearer end of the queue.
#[must_use]
pub fn poll(view: View<'_>, semaphore: &str, session: SessionId) -> SemaphoreClaimState {
    let semaphore = Semaphore::new(semaphore);
    match semaphore.claim(view, session) {
        None => SemaphoreClaimState::Gone,
        Some(SessionClaim::Hold(hold)) => SemaphoreClaimState::Granted(hold),
        Some(SessionClaim::Wait(key, waiter)) => {
            SemaphoreClaimState::Waiting(semaphore.position(view, &key, waiter))
        }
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
pub fn read(view: View<'_>, name: &str, limit: usize) -> Option<SemaphoreDetails> {
    let semaphore = Semaphore::new(name);
    let counts = semaphore.counts(view);
    let Limit { limit: permits, .. } = limit_of(&semaphore, view)?;
    let places = (1..).zip(semaphore.waiters(view).take(limit));
    let (holders, more_holders) = semaphore.first_holds(view);
    Some(SemaphoreDetails {
        limit: permits,
        free: permits.saturating_sub(counts.used),
        holders,
        more_holders,
        waiters: places.map(|(position, (_, waiter))| waiter.into_position(position, Vec::new())).collect(),
        waiting: usize::try_from(counts.waiting).unwrap_or(usize::MAX),
    })
}

/// Lists up to `limit` names of semaphores that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

/// Identifies a session's hold or wait queue position on a semaphore.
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
        Operation::Acquire(request) => acquire(txn, request),
        Operation::Release(claim) => release(txn, &claim),
        Operation::Withdraw(claim) => Ok(withdraw(txn, &claim)),
        Operation::Transfer(claim, to) => transfer(txn, &claim, to),
        Operation::Break { name, reason } => break_holds(txn, &name, &reason),
        Operation::Configure(name, limit) => configure(txn, &name, limit),
    }
}

/// Checks that the fencing token belongs to a current hold.
pub(crate) fn check(view: View<'_>, name: &str, token: Revision) -> Result<(), StoreRejection> {
    let semaphore = Semaphore::new(name);
    if semaphore.hold_by_token(view, token).is_some() {
        return Ok(());
    }
    Err(Rejection::FenceStale(semaphore.holds(view).next_back().map(|(_, hold)| hold.token)).into())
}

pub(crate) fn on_sessions_ended(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], _: Cause) {
    let mut semaphores: BTreeMap<String, (Semaphore, u64, u64)> = BTreeMap::new();
    for (key, record) in gone {
        let Some((semaphore, name, part)) = Semaphore::parse_key(key) else { continue };
        let (semaphore, waiters, units) = semaphores.entry(name).or_insert((semaphore, 0, 0));
        match part {
            ClaimKeyKind::Wait => *waiters += 1,
            // The permits of a hold that was already broken are no longer counted.
            ClaimKeyKind::Hold(token) if semaphore.is_hold_valid(txn.view(), token) => {
                *units += decoded::<Hold>(&record.value).terms.0;
            }
            ClaimKeyKind::Hold(_) | ClaimKeyKind::Other(_) => {}
        }
    }

    let mut granted = Vec::new();
    for (semaphore, waiters, units) in semaphores.into_values() {
        semaphore.subtract_from_counts(txn, waiters, units);
        grant_waiters_into(txn, &semaphore, &mut granted);
    }
}

pub(crate) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    let Some((name, rest)) = names::split(what) else { return };
    let semaphore = Semaphore::new(&name);
    match rest.first() {
        Some(&wait_queue::HOLD) => semaphore.delete_broken_batch(txn, |_, _| {}),
        Some(&wait_queue::WAIT) => drop(grant_waiters(txn, &semaphore)),
        _ => wait_queue::delete_break_reason(txn, RESOURCE_TYPE, what),
    }
}

/// All operations except acquiring and configuring only release or move permits.
pub(crate) fn drains(operation: &Operation) -> bool {
    !matches!(operation, Operation::Acquire(_) | Operation::Configure(..))
}

/// Describes an event as `acquired`, `released`, `broken` or `expired` for a hold; `waiting`, `left`, `broken` (it
/// wants more than the limit) or `expired` for a waiter; and `limited` for the semaphore.
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (_, name, part) = Semaphore::parse_key(&event.key)?;
    let (op, token) = match (part, &event.record, event.cause) {
        (ClaimKeyKind::Hold(token), Some(_), _) => ("acquired", Some(token)),
        (ClaimKeyKind::Hold(token), None, Cause::Broken) => ("broken", Some(token)),
        (ClaimKeyKind::Hold(token), None, Cause::SessionExpired | Cause::Expired) => ("expired", Some(token)),
        (ClaimKeyKind::Hold(token), None, Cause::Command | Cause::SessionClosed) => ("released", Some(token)),
        (ClaimKeyKind::Wait, Some(_), _) => ("waiting", None),
        (ClaimKeyKind::Wait, None, Cause::SessionExpired) => ("expired", None),
        (ClaimKeyKind::Wait, None, Cause::Broken) => ("broken", None),
        (ClaimKeyKind::Wait, None, _) => ("left", None),
        (ClaimKeyKind::Other(LIMIT), Some(_), _) => ("limited", None),
        (ClaimKeyKind::Other(_), ..) => return None,
    };
    let session = event.record.as_ref().or(event.previous.as_ref())?.session();
    Some(EventDescription { family: NAME, op, name, item: None, session, token })
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(prefix(name))
}

fn limit_of(semaphore: &Semaphore, view: View<'_>) -> Option<Limit> {
    view.get(&semaphore.part(LIMIT)).map(|record| decoded(&record.value))
}

fn set_limit(txn: &mut Txn<'_>, semaphore: &Semaphore, limit: Limit) {
    txn.put(semaphore.part(LIMIT), encode_value(&limit), ContentType::Binary, None);
}

fn acquire(txn: &mut Txn<'_>, request: Acquire) -> Result<Outcome, StoreRejection> {
    let Acquire { semaphore: name, permits, limit: given, attach, owner, meta, wait } = request;
    check_bounds("semaphore", name.len(), 1, NAME_BYTES)?;
    check_bounds("owner", owner.len(), 0, NAME_BYTES)?;
    check_bounds("meta", meta.len(), 0, META_BYTES)?;
    in_range("permits", permits)?;
    given.map_or(Ok(()), |limit| in_range("limit", limit))?;
    let session = wait_queue::claiming_session(&attach)?;

    let semaphore = Semaphore::new(&name);
    let view = txn.view();
    if let Some(claimed) = semaphore.claim(view, session) {
        return repeat_acquire(&semaphore, view, claimed, permits);
    }

    let known = limit_of(&semaphore, view);
    let limit = limit_for_request(known, given, permits)?;
    wait_queue::check_session_alive(view, &attach, session)?;

    let mut counts = semaphore.counts(view);
    let free = counts.waiting == 0 && fits(counts, permits, limit);
    if !free && !wait {
        let blockers = semaphore.blockers(view, &Permits(permits), None);
        let left = limit.limit.saturating_sub(counts.used);
        return Err(Rejection::Exhausted { blockers, free: left, waiting: counts.waiting }.into());
    }
    if !free && counts.waiting >= MAX_WAITERS {
        return Err(Rejection::TooManyWaiters(MAX_WAITERS).into());
    }

    txn.attach(&attach, None)?;
    let made = if known.is_none() { 2 * (KEY_OVERHEAD + name.len()) } else { 0 };
    txn.check_quota(Purpose::Claim, KEY_OVERHEAD + 64 + name.len() + owner.len() + meta.len() + made)?;
    if known.is_none() {
        set_limit(txn, &semaphore, limit);
    }

    let terms = Permits(permits);
    let waiter =
        WaitingClaim { session, owner, terms, since: txn.now(), meta, together: Vec::new(), within: None };
    let outcome = if free {
        Outcome::Held(semaphore.grant(txn, &mut counts, waiter))
    } else {
        let blockers = semaphore.blockers(txn.view(), &waiter.terms, None);
        semaphore.enqueue(txn, &mut counts, &waiter, RANK);
        Outcome::Waiting(waiter.into_position(counts.waiting, blockers))
    };

    semaphore.set_counts(txn, counts);
    Ok(outcome)
}

/// A repeated request refers to the same claim, even if the limit has changed since.
fn repeat_acquire(
    semaphore: &Semaphore,
    view: View<'_>,
    claimed: SessionClaim<Permits>,
    permits: u64,
) -> Result<Outcome, StoreRejection> {
    match claimed {
        claimed if claimed.terms().0 != permits => Err(Rejection::OtherClaim(claimed.terms().0).into()),
        SessionClaim::Hold(hold) => Ok(Outcome::Held(hold)),
        SessionClaim::Wait(key, waiter) => Ok(Outcome::Waiting(semaphore.position(view, &key, waiter))),
    }
}

/// Returns the stored limit, or else the one that the request gives. They must agree, and allow `permits`.
fn limit_for_request(known: Option<Limit>, given: Option<u64>, permits: u64) -> Result<Limit, Rejection> {
    let limit = match (known, given) {
        (Some(Limit { limit, .. }), Some(given)) if limit != given => {
            return Err(Rejection::LimitMismatch(limit));
        }
        (Some(limit), _) => limit,
        (None, Some(limit)) => Limit { limit, is_configured: false },
        (None, None) => return Err(Rejection::NotFound),
    };
    if permits > limit.limit {
        return Err(Rejection::LimitMismatch(limit.limit));
    }
    Ok(limit)
}

fn in_range(what: &str, number: u64) -> Result<(), StoreRejection> {
    if (1..=MAX_PERMITS).contains(&number) {
        return Ok(());
    }
    Err(StoreRejection::OutOfBounds {
        what: what.into(),
        limit: number.clamp(1, MAX_PERMITS),
        actual: number,
    })
}

fn fits(counts: ClaimCounts, permits: u64, limit: Limit) -> bool {
    let permits = if InjectedBug::PermitsBeyondLimit.is_on() { 1 } else { permits };
    counts.used.saturating_add(permits) <= limit.limit
}

fn grant_waiters(txn: &mut Txn<'_>, semaphore: &Semaphore) -> Vec<Hold> {
    let mut granted = Vec::new();
    grant_waiters_into(txn, semaphore, &mut granted);
    granted
}

/// Grants waiters from the head of the queue while they fit. Deletes an idle semaphore's limit unless it was
/// configured.
fn grant_waiters_into(txn: &mut Txn<'_>, semaphore: &Semaphore, granted: &mut Vec<Hold>) {
    let Some(limit) = limit_of(semaphore, txn.view()) else { return };
    let mut counts = semaphore.counts(txn.view());
    let before = granted.len();
    let mut left = 0;

    while let Some((key, waiter)) = semaphore.first_waiter(txn.view()) {
        // The first waiter is granted by the entry that frees the permits, however many semaphores it affects.
        let done = granted.len() + left;
        if done > before && done >= incremental::batch_size(txn) {
            incremental::schedule_continuation(
                txn,
                RESOURCE_TYPE,
                &semaphore.timer_payload(&[wait_queue::WAIT]),
            );
            break;
        }

        if waiter.terms.0 > limit.limit && txn.level().evicts_oversized_waiters() {
            semaphore.evict(txn, &mut counts, &key);
            left += 1;
        } else if fits(counts, waiter.terms.0, limit) {
            granted.push(semaphore.grant_waiter(txn, &mut counts, &key, waiter));
        } else {
            break;
        }
    }

    semaphore.set_counts(txn, counts);
    semaphore.delete_counts_if_idle(txn);
    if !limit.is_configured && semaphore.is_idle(txn.view()) {
        txn.delete(&semaphore.part(LIMIT), Cause::Command);
    }
}

/// Removes one batch of the waiters that want more than `limit`, from anywhere in the queue. Any others are removed
/// when they reach the head.
fn evict_oversized(txn: &mut Txn<'_>, semaphore: &Semaphore, limit: u64) {
    let mut counts = semaphore.counts(txn.view());
    let line = semaphore.waiters(txn.view()).filter(|(_, waiter)| waiter.terms.0 > limit);
    let places: Vec<Key> = line.map(|(key, _)| key.clone()).take(incremental::batch_size(txn)).collect();
    for place in &places {
        semaphore.evict(txn, &mut counts, place);
    }
    semaphore.set_counts(txn, counts);
}

fn end_hold(
    txn: &mut Txn<'_>,
    semaphore: &Semaphore,
    hold: &Hold,
    cause: Cause,
) -> Result<(), StoreRejection> {
    let mut counts = semaphore.counts(txn.view());
    semaphore.end_hold(txn, &mut counts, hold, cause)?;
    semaphore.set_counts(txn, counts);
    Ok(())
}

fn release(txn: &mut Txn<'_>, claim: &PermitClaimRef) -> Result<Outcome, StoreRejection> {
    let semaphore = Semaphore::new(&claim.semaphore);
    let ended = match semaphore.claim(txn.view(), claim.session) {
        Some(SessionClaim::Wait(..)) if claim.token.is_none() => return Ok(withdraw(txn, claim)),
        Some(SessionClaim::Hold(hold)) if claim.token.is_none_or(|token| token == hold.token) => hold,
        _ => return Err(Rejection::NotHolder.into()),
    };
    end_hold(txn, &semaphore, &ended, Cause::Command)?;
    Ok(Outcome::Freed { ended: vec![ended], granted: grant_waiters(txn, &semaphore) })
}

fn withdraw(txn: &mut Txn<'_>, claim: &PermitClaimRef) -> Outcome {
    let semaphore = Semaphore::new(&claim.semaphore);
    let Some((key, _)) = semaphore.waiter(txn.view(), claim.session) else {
        return Outcome::Freed { ended: Vec::new(), granted: Vec::new() };
    };
    let mut counts = semaphore.counts(txn.view());
    semaphore.dequeue(txn, &mut counts, &key);
    semaphore.set_counts(txn, counts);
    // The waiters behind a large request may fit now.
    Outcome::Freed { ended: Vec::new(), granted: grant_waiters(txn, &semaphore) }
}

fn transfer(txn: &mut Txn<'_>, claim: &PermitClaimRef, to: SessionId) -> Result<Outcome, StoreRejection> {
    let semaphore = Semaphore::new(&claim.semaphore);
    let view = txn.view();
    let hold = match semaphore.claim(view, claim.session) {
        Some(SessionClaim::Hold(hold)) if claim.token.is_none_or(|token| token == hold.token) => hold,
        _ => return Err(Rejection::NotHolder.into()),
    };
    let owner = view.session(to).ok_or(StoreRejection::SessionExpired(to))?.name.clone();

    let mut counts = semaphore.counts(view);
    let meta = hold.meta.clone();
    let since = txn.now();
    let mut claimant = WaitingClaim {
        session: to,
        owner,
        terms: hold.terms,
        since,
        meta,
        together: Vec::new(),
        within: None,
    };

    match semaphore.claim(view, to) {
        None => {}
        Some(SessionClaim::Wait(key, waiter)) if waiter.terms == hold.terms => {
            semaphore.dequeue(txn, &mut counts, &key);
            claimant = waiter;
        }
        Some(claimed) => return Err(Rejection::OtherClaim(claimed.terms().0).into()),
    }

    txn.attach(&Attach::Session(to), None)?;
    semaphore.end_hold(txn, &mut counts, &hold, Cause::Command)?;
    let mut granted = vec![semaphore.grant(txn, &mut counts, claimant)];
    semaphore.set_counts(txn, counts);
    granted.extend(grant_waiters(txn, &semaphore));
    Ok(Outcome::Freed { ended: vec![hold], granted })
}

fn break_holds(txn: &mut Txn<'_>, name: &str, reason: &str) -> Result<Outcome, StoreRejection> {
    check_bounds("reason", reason.len(), 0, NAME_BYTES)?;
    let semaphore = Semaphore::new(name);
    let Some(limit) = limit_of(&semaphore, txn.view()) else { return Err(Rejection::NotFound.into()) };

    let most = incremental::batch_size(txn);
    let holds = semaphore.holds(txn.view()).map(|(_, hold)| hold).take(most.saturating_add(1));
    let mut holds: Vec<Hold> = holds.collect();

    let are_many = holds.len() > most;
    if are_many {
        holds.truncate(most);
        semaphore.break_all(txn, reason)?;
        let counts = semaphore.counts(txn.view());
        semaphore.set_counts(txn, ClaimCounts { used: 0, ..counts });
    } else {
        for hold in &holds {
            end_hold(txn, &semaphore, hold, Cause::Broken)?;
            semaphore.record_break_reason(txn, hold, reason);
        }
    }

    if limit.is_configured {
        set_limit(txn, &semaphore, Limit { is_configured: false, ..limit });
    }

    let granted = grant_waiters(txn, &semaphore);
    Ok(if are_many {
        Outcome::BrokenMany { ended: holds, granted }
    } else {
        Outcome::Freed { ended: holds, granted }
    })
}

fn configure(txn: &mut Txn<'_>, name: &str, limit: u64) -> Result<Outcome, StoreRejection> {
    check_bounds("semaphore", name.len(), 1, NAME_BYTES)?;
    in_range("limit", limit)?;
    let semaphore = Semaphore::new(name);
    let before = limit_of(&semaphore, txn.view());
    let is_new = before.is_none();
    if is_new {
        txn.check_quota(Purpose::Coordination, KEY_OVERHEAD + name.len() + 16)?;
    }
    set_limit(txn, &semaphore, Limit { limit, is_configured: true });
    if txn.level().evicts_oversized_waiters() && before.is_some_and(|before| limit < before.limit) {
        evict_oversized(txn, &semaphore, limit);
    }
    let granted = grant_waiters(txn, &semaphore);
    Ok(Outcome::Configured { limit, is_new, granted })
}
