//! Handles new lock claims: acquiring one lock, converting a hold to the other mode, and acquiring several locks.

use coracle_store::command::Attach;
use coracle_store::limits::{KEY_OVERHEAD, META_BYTES, NAME_BYTES};
use coracle_store::{Cause, InjectedBug, Key, Purpose, Rejection as StoreRejection, SessionId, Txn, View};

use super::grant::{self, RANK_NORMAL, RANK_UPGRADE};
use super::{
    Acquire, AcquireMany, DeadlockLink, Hold, Lock, MAX_LOCKS_PER_CLAIM, MAX_WAITERS, Mode, Outcome,
    Rejection, config, deadlock, nesting,
};
use crate::ClaimState;
use crate::check_bounds;
use crate::wait_queue::{ClaimCounts, SessionClaim, WaitingClaim};

pub(super) fn acquire(txn: &mut Txn<'_>, request: Acquire) -> Result<Outcome, StoreRejection> {
    let Acquire { lock: name, mode, attach, owner, meta, wait, reentrant, convert: _, within } = request;
    check_bounds("lock", name.len(), 1, NAME_BYTES)?;
    check_bounds("owner", owner.len(), 0, NAME_BYTES)?;
    check_bounds("meta", meta.len(), 0, META_BYTES)?;
    let session = session(&attach)?;

    let lock = Lock::new(&name);
    let view = txn.view();
    // Most locks have no keys at all. One lookup detects that and saves the others.
    let idle = lock.has_at_most_keys(view, 0);
    // A repeated request refers to the same claim.
    match if idle { None } else { lock.claim(view, session) } {
        Some(SessionClaim::Wait(_, waiter)) if !waiter.together.is_empty() => {
            return Err(Rejection::OtherClaim(name).into());
        }
        Some(claimed) if *claimed.terms() != mode => {
            return Err(Rejection::ModeMismatch(*claimed.terms()).into());
        }
        Some(SessionClaim::Hold(hold)) if reentrant && hold.owner != owner => {
            return Err(Rejection::OtherClaim(name).into());
        }
        Some(SessionClaim::Hold(hold)) if reentrant => {
            let hold = Hold { count: hold.count.saturating_add(1), ..hold };
            lock.set_hold(txn, &hold);
            return Ok(Outcome::Held(hold));
        }
        Some(SessionClaim::Hold(hold)) => return Ok(Outcome::Held(hold)),
        Some(SessionClaim::Wait(key, waiter)) => {
            return Ok(Outcome::Waiting(grant::position(&lock, view, &key, waiter)));
        }
        None => {}
    }

    check_session_alive(view, &attach, session)?;
    let (mut counts, closed, held) = if idle {
        (ClaimCounts::default(), None, None)
    } else {
        (lock.counts(view), config::closed_until(&lock, view), grant::held_mode(&lock, view))
    };
    let free = (counts.waiting == 0 || InjectedBug::ReaderJumpsLine.is_on())
        && mode.can_join(held)
        && closed.is_none();

    if !free && !wait {
        return Err(match closed {
            Some(until) if held.is_none() => Rejection::Closed(until, counts.waiting),
            _ => Rejection::Held(lock.blockers(view, &mode, None), counts.waiting),
        }
        .into());
    }
    if !free && counts.waiting >= MAX_WAITERS {
        return Err(Rejection::TooManyWaiters(MAX_WAITERS).into());
    }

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

/// Changes the mode of a hold. A downgrade to shared is immediate. An upgrade waits until there are no other holders.
pub(super) fn convert(txn: &mut Txn<'_>, request: Acquire) -> Result<Outcome, StoreRejection> {
    let Acquire { lock: name, mode, attach, owner, wait, within, .. } = request;
    let session = session(&attach)?;
    let lock = Lock::new(&name);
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

    if let Some((key, waiter)) = lock.waiter(view, session) {
        return Ok(Outcome::Waiting(grant::upgrade_position(&lock, view, &key, waiter)));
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
        lock.end_hold(txn, &mut counts, &hold, Cause::Command)?;
        let converted = lock.grant(txn, &mut counts, waiter);
        let converted = grant::finish_conversion(txn, &lock, &hold, converted);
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
    if locks.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Err(StoreRejection::Malformed);
    }
    for (name, _) in &locks {
        check_bounds("lock", name.len(), 1, NAME_BYTES)?;
    }
    let session = session(&attach)?;

    let together: Vec<Box<str>> = locks.iter().map(|(name, _)| name.clone()).collect();
    let view = txn.view();
    if let Some(outcome) = existing_claim(view, &locks, &together, session)? {
        return Ok(outcome);
    }
    check_session_alive(view, &attach, session)?;

    let mut blockers = Vec::new();
    let mut free = true;
    let mut waiting = 0;
    let mut closed = None;
    for (name, mode) in &locks {
        let lock = Lock::new(name);
        let counts = lock.counts(view);
        let shut = config::closed_until(&lock, view);
        closed = closed.max(shut);
        waiting = waiting.max(counts.waiting);
        if !mode.can_join(grant::held_mode(&lock, view)) || counts.waiting > 0 || shut.is_some() {
            free = false;
            blockers.extend(lock.blockers(view, mode, None));
        }
    }
    blockers.truncate(crate::wait_queue::MAX_BLOCKERS);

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
    if let Attach::Private(_) = &attach {
        txn.attach(&attach, None)?;
    } else if view.attached(session).count() + locks.len() > coracle_store::limits::HOLDS {
        return Err(StoreRejection::TooManyHolds(session, coracle_store::limits::HOLDS as u64));
    }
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
    for (name, mode) in &locks {
        let lock = Lock::new(name);
        let mut counts = lock.counts(txn.view());
        lock.enqueue(txn, &mut counts, &entry(*mode), RANK_NORMAL);
        lock.set_counts(txn, counts);
    }
    check_deadlock(txn, &locks[0].0, &entry(locks[0].1))?;

    let mut position = waiter(locks[0].1, &[]).into_position(waiting + 1, blockers);
    position.closed_until = closed;
    Ok(Outcome::Waiting(position))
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

fn session(attach: &Attach) -> Result<SessionId, StoreRejection> {
    match attach {
        Attach::Session(id) => Ok(*id),
        Attach::Private(open) => Ok(open.id),
        Attach::None | Attach::Keep => Err(StoreRejection::Malformed),
    }
}

fn check_session_alive(view: View<'_>, attach: &Attach, session: SessionId) -> Result<(), StoreRejection> {
    if matches!(attach, Attach::Session(_)) && view.session(session).is_none() {
        return Err(StoreRejection::SessionExpired(session));
    }
    Ok(())
}
