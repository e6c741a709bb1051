//! Handles new lock claims: acquiring one lock, converting a hold to the other mode, and acquiring several locks.

use coracle_store::command::Attach;
use coracle_store::limits::{KEY_OVERHEAD, META_BYTES, NAME_BYTES};
use coracle_store::{
    Cause, InjectedBug, Key, Purpose, Rejection as StoreRejection, SessionId, Timestamp, Txn, View,
};

use super::grant::{self, RANK_NORMAL, RANK_UPGRADE};
use super::{
    Acquire, AcquireMany, DeadlockLink, Hold, Lock, MAX_LOCKS_PER_CLAIM, MAX_WAITERS, Mode, Outcome,
    Rejection, config, deadlock, nesting,
};
use crate::ClaimState;
use crate::check_bounds;
use crate::wait_queue::{ClaimCounts, SessionClaim, WaitingClaim, check_session_alive, claiming_session};

pub(super) fn acquire(txn: &mut Txn<'_>, request: Acquire) -> Result<Outcome, StoreRejection> {
    check_bounds("lock", request.lock.len(), 1, NAME_BYTES)?;
    check_bounds("owner", request.owner.len(), 0, NAME_BYTES)?;
    check_bounds("meta", request.meta.len(), 0, META_BYTES)?;
    let session = claiming_session(&request.attach)?;

    let lock = Lock::new(&request.lock);
    let view = txn.view();
    // Most locks have no keys at all. One lookup detects that and saves the others.
    let idle = lock.has_at_most_keys(view, 0);
    if !idle && let Some(claimed) = lock.claim(view, session) {
        return repeat_acquire(txn, &lock, claimed, request);
    }

    let Acquire { lock: name, mode, attach, owner, meta, wait, reentrant: _, convert: _, within } = request;
    check_session_alive(view, &attach, session)?;
    let status = if idle { LockStatus::default() } else { LockStatus::read(&lock, view) };
    let free = status.is_free_for(mode);
    if !free {
        status.check_may_wait(&lock, view, mode, wait)?;
    }
    let LockStatus { mut counts, closed, .. } = status;

    txn.attach(&attach, None)?;
    let counter = if free || counts.waiting > 0 { 0 } else { KEY_OVERHEAD + name.len() };
    txn.check_quota(Purpose::Claim, KEY_OVERHEAD + 64 + name.len() + owner.len() + meta.len() + counter)?;

    let since = txn.now();
    let together = Vec::new();
    let mut waiter = WaitingClaim { session, owner, terms: mode, since, meta, together, within: None };
    if free {
        return Ok(Outcome::Held(if idle {
            lock.grant(txn, &mut counts, waiter)
        } else {
            grant::grant_directly(txn, &lock, waiter)
        }));
    }

    let blockers = lock.blockers(txn.view(), &mode, None);
    waiter.within = nesting::enclosing_sessions(txn, session, within)?;
    lock.enqueue(txn, &mut counts, &waiter, RANK_NORMAL);
    lock.set_counts(txn, counts);
    check_deadlock(txn, &name, &waiter)?;

    let mut position = waiter.into_position(counts.waiting, blockers);
    position.closed_until = closed;
    Ok(Outcome::Waiting(position))
}

/// Handles a request of a session that already has a claim on the lock. The request refers to that same claim.
fn repeat_acquire(
    txn: &mut Txn<'_>,
    lock: &Lock,
    claimed: SessionClaim<Mode>,
    request: Acquire,
) -> Result<Outcome, StoreRejection> {
    let Acquire { lock: name, mode, owner, reentrant, .. } = request;
    match claimed {
        SessionClaim::Wait(_, waiter) if !waiter.together.is_empty() => {
            Err(Rejection::OtherClaim(name).into())
        }
        claimed if *claimed.terms() != mode => Err(Rejection::ModeMismatch(*claimed.terms()).into()),
        SessionClaim::Hold(hold) if reentrant && hold.owner != owner => {
            Err(Rejection::OtherClaim(name).into())
        }
        SessionClaim::Hold(hold) if reentrant => {
            let hold = Hold { count: hold.count.saturating_add(1), ..hold };
            lock.set_hold(txn, &hold);
            Ok(Outcome::Held(hold))
        }
        SessionClaim::Hold(hold) => Ok(Outcome::Held(hold)),
        SessionClaim::Wait(key, waiter) => {
            Ok(Outcome::Waiting(grant::position(lock, txn.view(), &key, waiter)))
        }
    }
}

/// What a new claim finds at one lock.
#[derive(Default)]
struct LockStatus {
    counts: ClaimCounts,
    /// The time until which nothing is granted.
    closed: Option<Timestamp>,
    held: Option<Mode>,
}

impl LockStatus {
    fn read(lock: &Lock, view: View<'_>) -> Self {
        Self {
            counts: lock.counts(view),
            closed: config::closed_until(lock, view),
            held: grant::held_mode(lock, view),
        }
    }

    fn is_free_for(&self, mode: Mode) -> bool {
        (self.counts.waiting == 0 || InjectedBug::ReaderJumpsLine.is_on())
            && mode.can_join(self.held)
            && self.closed.is_none()
    }

    /// Rejects a claim on a lock that is not free, unless it wants to wait and the wait queue has space.
    fn check_may_wait(&self, lock: &Lock, view: View<'_>, mode: Mode, wait: bool) -> Result<(), Rejection> {
        let waiting = self.counts.waiting;
        if !wait {
            return Err(match self.closed {
                Some(until) if self.held.is_none() => Rejection::Closed(until, waiting),
                _ => Rejection::Held(lock.blockers(view, &mode, None), waiting),
            });
        }
        if waiting >= MAX_WAITERS {
            return Err(Rejection::TooManyWaiters(MAX_WAITERS));
        }
        Ok(())
    }
}

/// Changes the mode of a hold. A downgrade to shared is immediate. An upgrade waits until there are no other holders.
pub(super) fn convert(txn: &mut Txn<'_>, request: Acquire) -> Result<Outcome, StoreRejection> {
    let mode = request.mode;
    let session = claiming_session(&request.attach)?;
    let lock = Lock::new(&request.lock);
    let view = txn.view();
    let Some(SessionClaim::Hold(hold)) = lock.claim(view, session) else {
        return Err(Rejection::NotHolder.into());
    };

    if hold.terms == mode {
        // Asking for the current mode cancels a pending upgrade.
        let converts = |(key, _): &(Key, _)| lock.rank(key) == RANK_UPGRADE && txn.level().cancels_upgrades();
        if let Some((key, waiter)) = lock.waiter(view, session).filter(converts) {
            grant::withdraw(txn, lock, &key, &waiter);
        }
        return Ok(Outcome::Held(hold));
    }

    if mode == Mode::Shared {
        let hold = Hold { terms: mode, ..hold };
        lock.set_hold(txn, &hold);
        grant::grant_waiters(txn, lock);
        return Ok(Outcome::Held(hold));
    }

    upgrade(txn, &lock, session, &hold, request)
}

/// Makes a shared hold exclusive if it is the only one. Otherwise the session waits ahead of all other waiters.
fn upgrade(
    txn: &mut Txn<'_>,
    lock: &Lock,
    session: SessionId,
    hold: &Hold,
    request: Acquire,
) -> Result<Outcome, StoreRejection> {
    let Acquire { lock: name, mode, owner, wait, within, .. } = request;
    let view = txn.view();
    if let Some((key, waiter)) = lock.waiter(view, session) {
        return Ok(Outcome::Waiting(grant::upgrade_position(lock, view, &key, waiter)));
    }

    let mut counts = lock.counts(view);
    let others: Vec<Hold> =
        lock.blockers(view, &mode, None).into_iter().filter(|other| other.session != session).collect();
    let owner = if owner.is_empty() { hold.owner.clone() } else { owner };
    let since = txn.now();
    let meta = hold.meta.clone();
    let mut waiter =
        WaitingClaim { session, owner, terms: mode, since, meta, together: Vec::new(), within: None };

    if others.is_empty() {
        lock.end_hold(txn, &mut counts, hold, Cause::Command)?;
        let converted = lock.grant(txn, &mut counts, waiter);
        let converted = grant::finish_conversion(txn, lock, hold, converted);
        lock.set_counts(txn, counts);
        // Waiters that could have shared the lock now wait for this session, which may close a cycle.
        deadlock::check(txn.view(), session)?;
        return Ok(Outcome::Held(converted));
    }

    if let Some((_, first)) = lock.first_waiter(view).filter(|(key, _)| lock.rank(key) == RANK_UPGRADE) {
        // Two upgrades would each wait for the other to release its shared hold.
        let link = |session, owner: &str| DeadlockLink { session, owner: owner.into(), lock: name.clone() };
        let cycle = vec![link(session, &waiter.owner), link(first.session, &first.owner)];
        return Err(Rejection::WouldDeadlock(cycle).into());
    }
    if !wait {
        return Err(Rejection::Held(others, counts.waiting).into());
    }

    txn.attach(&Attach::Session(session), None)?;
    txn.check_quota(
        Purpose::Claim,
        2 * KEY_OVERHEAD + 64 + name.len() + waiter.owner.len() + waiter.meta.len(),
    )?;

    waiter.within = nesting::enclosing_sessions(txn, session, within)?;
    lock.enqueue(txn, &mut counts, &waiter, RANK_UPGRADE);
    lock.set_counts(txn, counts);
    check_deadlock(txn, &name, &waiter)?;
    Ok(Outcome::Waiting(waiter.into_position(1, others)))
}

/// Acquires all of the locks atomically, or waits in all of their queues until that is possible.
pub(super) fn acquire_many(txn: &mut Txn<'_>, request: AcquireMany) -> Result<Outcome, StoreRejection> {
    let AcquireMany { mut locks, attach, owner, wait, within } = request;
    check_bounds("locks", locks.len(), 1, MAX_LOCKS_PER_CLAIM)?;
    check_bounds("owner", owner.len(), 0, NAME_BYTES)?;
    locks.sort_by(|(one, _), (other, _)| one.cmp(other));
    check_names(&locks)?;
    let session = claiming_session(&attach)?;

    let together: Vec<Box<str>> = locks.iter().map(|(name, _)| name.clone()).collect();
    let view = txn.view();
    if let Some(outcome) = existing_claim(view, &locks, &together, session)? {
        return Ok(outcome);
    }
    check_session_alive(view, &attach, session)?;

    let Contention { free, blockers, waiting, closed } = Contention::of(view, &locks);
    if !free && !wait {
        return Err(match closed {
            Some(until) if blockers.is_empty() => Rejection::Closed(until, waiting),
            _ => Rejection::Held(blockers, waiting),
        }
        .into());
    }
    if !free && waiting >= MAX_WAITERS {
        return Err(Rejection::TooManyWaiters(MAX_WAITERS).into());
    }

    let names: usize = together.iter().map(|name| name.len()).sum();
    attach_many(txn, &attach, session, locks.len())?;
    txn.check_quota(Purpose::Claim, locks.len() * (2 * KEY_OVERHEAD + 64 + owner.len() + names) + 2 * names)?;

    let since = txn.now();
    let waiter = |terms, together: &[Box<str>]| {
        let owner = owner.clone();
        let together = together.to_vec();
        WaitingClaim { session, owner, terms, since, meta: "".into(), together, within: None }
    };

    if free {
        let token = txn.next_token();
        let grant = |(name, mode): (Box<str>, Mode)| {
            let hold = grant::grant_with_token(txn, &Lock::new(&name), waiter(mode, &[]), token);
            (name, hold)
        };
        return Ok(Outcome::HeldMany(locks.into_iter().map(grant).collect()));
    }

    let within = nesting::enclosing_sessions(txn, session, within)?;
    let entry = |mode| WaitingClaim { within: within.clone(), ..waiter(mode, &together) };
    enqueue_many(txn, &locks, entry);
    check_deadlock(txn, &locks[0].0, &entry(locks[0].1))?;

    let mut position = waiter(locks[0].1, &[]).into_position(waiting + 1, blockers);
    position.closed_until = closed;
    Ok(Outcome::Waiting(position))
}

/// Checks that the sorted `locks` have distinct and valid names.
fn check_names(locks: &[(Box<str>, Mode)]) -> Result<(), StoreRejection> {
    if locks.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Err(StoreRejection::Malformed);
    }
    for (name, _) in locks {
        check_bounds("lock", name.len(), 1, NAME_BYTES)?;
    }
    Ok(())
}

/// Opens a private session, or checks that an existing one can have `count` more claims.
fn attach_many(
    txn: &mut Txn<'_>,
    attach: &Attach,
    session: SessionId,
    count: usize,
) -> Result<(), StoreRejection> {
    if let Attach::Private(_) = attach {
        txn.attach(attach, None)?;
    } else if txn.view().attached(session).count() + count > coracle_store::limits::HOLDS {
        return Err(StoreRejection::TooManyHolds(session, coracle_store::limits::HOLDS as u64));
    }
    Ok(())
}

/// Joins the wait queue of each lock, with the claim that `entry` makes for its mode.
fn enqueue_many(txn: &mut Txn<'_>, locks: &[(Box<str>, Mode)], entry: impl Fn(Mode) -> WaitingClaim<Mode>) {
    for (name, mode) in locks {
        let lock = Lock::new(name);
        let mut counts = lock.counts(txn.view());
        lock.enqueue(txn, &mut counts, &entry(*mode), RANK_NORMAL);
        lock.set_counts(txn, counts);
    }
}

/// What a new claim on several locks finds at all of them together.
struct Contention {
    /// Whether all of the locks can be granted now.
    free: bool,
    blockers: Vec<Hold>,
    /// The length of the longest wait queue.
    waiting: u64,
    /// The latest time until which one of the locks grants nothing.
    closed: Option<Timestamp>,
}

impl Contention {
    fn of(view: View<'_>, locks: &[(Box<str>, Mode)]) -> Self {
        let mut all = Self { free: true, blockers: Vec::new(), waiting: 0, closed: None };
        for (name, mode) in locks {
            let lock = Lock::new(name);
            let LockStatus { counts, closed, held } = LockStatus::read(&lock, view);
            all.closed = all.closed.max(closed);
            all.waiting = all.waiting.max(counts.waiting);
            if !mode.can_join(held) || counts.waiting > 0 || closed.is_some() {
                all.free = false;
                all.blockers.extend(lock.blockers(view, mode, None));
            }
        }

        all.blockers.truncate(crate::wait_queue::MAX_BLOCKERS);
        all
    }
}

/// Rejects a claim that has just joined its wait queues if that closes a cycle. `first` is the first of its locks.
fn check_deadlock(txn: &mut Txn<'_>, first: &str, waiter: &WaitingClaim<Mode>) -> Result<(), StoreRejection> {
    nesting::index(txn, &Lock::new(first), waiter)?;
    Ok(deadlock::check_claim(txn.view(), first, waiter)?)
}

/// Returns the state of an identical earlier claim on these locks, if there is one.
fn existing_claim(
    view: View<'_>,
    locks: &[(Box<str>, Mode)],
    together: &[Box<str>],
    session: SessionId,
) -> Result<Option<Outcome>, StoreRejection> {
    let mut claims = 0;
    for (name, mode) in locks {
        match Lock::new(name).claim(view, session) {
            None => {}
            Some(claimed) if *claimed.terms() != *mode => {
                return Err(Rejection::ModeMismatch(*claimed.terms()).into());
            }
            Some(SessionClaim::Wait(_, waiter)) if waiter.together != together => {
                return Err(Rejection::OtherClaim(name.clone()).into());
            }
            Some(_) => claims += 1,
        }
    }

    if claims == 0 {
        return Ok(None);
    }
    if let Some((name, _)) = locks.iter().find(|(name, _)| Lock::new(name).claim(view, session).is_none()) {
        // The session has claims on some of the locks but not on this one, so they come from a different request.
        return Err(Rejection::OtherClaim(name.clone()).into());
    }

    Ok(match super::poll_many(view, together, session) {
        ClaimState::Granted(holds) => Some(Outcome::HeldMany(holds)),
        ClaimState::Waiting(position) => Some(Outcome::Waiting(position)),
        ClaimState::Gone => None,
    })
}
