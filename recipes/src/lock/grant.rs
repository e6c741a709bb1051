//! Ends holds and grants locks to the waiters at the head of their queues.

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::{Cause, Key, Record, Rejection as StoreRejection, Revision, Txn, View};

use super::{Hold, Lock, LockPosition, Mode, RESOURCE_TYPE, config, nesting};
use crate::shared::incremental;
use crate::wait_queue::ClaimTerms as _;
use crate::wait_queue::{ClaimCounts, ClaimKeyKind, MAX_BLOCKERS, WAIT, WaitingClaim, decoded};

/// Wait queue ranks: an upgrade from shared to exclusive sorts before all other waiters.
pub(super) const RANK_UPGRADE: u8 = 0;
pub(super) const RANK_NORMAL: u8 = 1;

impl Mode {
    /// Returns whether a claim in this mode can be granted while the lock is held in the mode `held`.
    pub(super) fn can_join(self, held: Option<Mode>) -> bool {
        held.is_none_or(|held| self.is_compatible_with(&held))
    }
}

/// Returns the mode in which a lock is held, or `None` if it is free.
pub(super) fn held_mode(lock: &Lock, view: View<'_>) -> Option<Mode> {
    lock.first_hold(view).map(|hold| hold.terms)
}

/// Returns a waiter's position and blockers. The cost is the distance to the nearer end of the queue.
pub(super) fn position(lock: &Lock, view: View<'_>, key: &Key, waiter: WaitingClaim<Mode>) -> LockPosition {
    LockPosition { closed_until: config::closed_until(lock, view), ..lock.position(view, key, waiter) }
}

/// Returns the position of a pending upgrade. The session's own hold is not listed as a blocker.
pub(super) fn upgrade_position(
    lock: &Lock,
    view: View<'_>,
    key: &Key,
    waiter: WaitingClaim<Mode>,
) -> LockPosition {
    let mut place = position(lock, view, key, waiter);
    place.blockers.retain(|hold| hold.session != place.session);
    place
}

/// Returns the position that is farther back, with the blockers of both.
pub(super) fn merge_positions(one: LockPosition, other: LockPosition) -> LockPosition {
    let (mut position, nearer) = if other.position > one.position { (other, one) } else { (one, other) };
    position.blockers.extend(nearer.blockers);
    position.blockers.truncate(MAX_BLOCKERS);
    position.closed_until = position.closed_until.max(nearer.closed_until);
    position
}

/// Grants a claim that is not in the wait queue.
pub(super) fn grant_directly(txn: &mut Txn<'_>, lock: &Lock, waiter: WaitingClaim<Mode>) -> Hold {
    let token = txn.next_token();
    grant_with_token(txn, lock, waiter, token)
}

/// Like [`grant_directly`], with a fencing token that one claim uses for several locks.
pub(super) fn grant_with_token(
    txn: &mut Txn<'_>,
    lock: &Lock,
    waiter: WaitingClaim<Mode>,
    token: Revision,
) -> Hold {
    if lock.has_at_most_keys(txn.view(), 0) {
        return lock.grant_with_token(txn, &mut ClaimCounts::default(), waiter, token);
    }
    let mut counts = lock.counts(txn.view());
    let hold = lock.grant_with_token(txn, &mut counts, waiter, token);
    lock.set_counts(txn, counts);
    config::start_overdue_timer(txn, lock, hold)
}

/// Ends a hold that its holder releases, and closes the lock if its configuration requires that.
pub(super) fn end_hold(
    txn: &mut Txn<'_>,
    lock: &Lock,
    hold: &Hold,
    cause: Cause,
) -> Result<(), StoreRejection> {
    remove_hold(txn, lock, hold, cause, Lock::set_counts_unless_idle)?;
    config::close_after(txn, lock, hold, cause);
    Ok(())
}

/// Ends a hold without closing the lock, so that another hold can follow immediately.
pub(super) fn end_hold_without_delay(
    txn: &mut Txn<'_>,
    lock: &Lock,
    hold: &Hold,
    cause: Cause,
) -> Result<(), StoreRejection> {
    remove_hold(txn, lock, hold, cause, Lock::set_counts)
}

/// Deletes a hold and its pending upgrade, if any. `write` stores the counts.
fn remove_hold(
    txn: &mut Txn<'_>,
    lock: &Lock,
    hold: &Hold,
    cause: Cause,
    write: fn(&Lock, &mut Txn<'_>, ClaimCounts),
) -> Result<(), StoreRejection> {
    let mut counts = lock.counts(txn.view());
    lock.end_hold(txn, &mut counts, hold, cause)?;
    if let Some((key, _)) = lock.waiter(txn.view(), hold.session) {
        lock.dequeue(txn, &mut counts, &key);
    }
    write(lock, txn, counts);
    config::clear_overdue(txn, lock, hold);
    Ok(())
}

/// Removes a waiting claim from all of its wait queues, and grants the waiters that this unblocks. Returns the new
/// holds.
pub(super) fn withdraw(txn: &mut Txn<'_>, lock: Lock, key: &Key, waiter: &WaitingClaim<Mode>) -> Vec<Hold> {
    let mut left = vec![lock];
    if waiter.together.is_empty() {
        dequeue(txn, &left[0], key);
    } else {
        left = waiter.together.iter().map(|name| Lock::new(name)).collect();
        for lock in &left {
            if let Some((key, _)) = lock.waiter(txn.view(), waiter.session) {
                dequeue(txn, lock, &key);
            }
        }
    }
    grant_waiters_of_all(txn, left)
}

/// Removes the pending upgrade, if any, after all holds were broken.
pub(super) fn cancel_upgrade(txn: &mut Txn<'_>, lock: &Lock) {
    if let Some((key, _)) = lock.first_waiter(txn.view()).filter(|(key, _)| lock.rank(key) == RANK_UPGRADE) {
        dequeue(txn, lock, &key);
    }
}

fn dequeue(txn: &mut Txn<'_>, lock: &Lock, key: &Key) {
    let mut counts = lock.counts(txn.view());
    lock.dequeue(txn, &mut counts, key);
    lock.set_counts(txn, counts);
}

/// Grants waiters from the head of the queue while the lock admits them, and returns the new holds. No other waiter is
/// touched.
pub(super) fn grant_waiters(txn: &mut Txn<'_>, lock: Lock) -> Vec<Hold> {
    grant_waiters_of_all(txn, vec![lock])
}

/// Like [`grant_waiters`], for many locks. Granting a claim on several locks can unblock each of their queues.
fn grant_waiters_of_all(txn: &mut Txn<'_>, mut open: Vec<Lock>) -> Vec<Hold> {
    let mut granted = Vec::new();
    while let Some(lock) = open.pop() {
        if config::closed_until(&lock, txn.view()).is_none() {
            grant_waiters_of_one(txn, &lock, &mut granted, &mut open);
        }
        lock.delete_counts_if_idle(txn);
    }
    granted
}

fn grant_waiters_of_one(txn: &mut Txn<'_>, lock: &Lock, granted: &mut Vec<Hold>, open: &mut Vec<Lock>) {
    let mut counts = lock.counts(txn.view());
    let mut present = held_mode(lock, txn.view());
    let before = granted.len();

    while let Some((key, waiter)) = lock.first_waiter(txn.view()) {
        // The first waiter of each queue is granted by the entry that frees the lock, however many locks it frees.
        if granted.len() > before && granted.len() >= incremental::batch_size(txn) {
            incremental::schedule_continuation(txn, RESOURCE_TYPE, &lock.timer_payload(&[WAIT]));
            break;
        }

        if lock.rank(&key) == RANK_UPGRADE {
            let Some(hold) = sole_hold(lock, txn, &waiter) else { break };
            present = Some(waiter.terms);
            txn.delete(&lock.hold_key(&hold), Cause::Command);
            // The hold continues in the new mode and keeps its note.
            let waiter = WaitingClaim { meta: hold.meta.clone(), ..waiter };
            let converted = lock.grant_waiter(txn, &mut counts, &key, waiter);
            granted.push(finish_conversion(txn, lock, &hold, converted));
        } else if waiter.together.is_empty() {
            if !waiter.terms.can_join(present) {
                break;
            }
            present = Some(waiter.terms);
            let hold = lock.grant_waiter(txn, &mut counts, &key, waiter);
            granted.push(config::start_overdue_timer(txn, lock, hold));
        } else {
            // Each lock's counts are reread below, so write this lock's first.
            lock.set_counts(txn, counts);
            let Some(places) = grantable_entries(txn.view(), &waiter) else { return };
            let token = txn.next_token();
            for (other, key, waiter) in places {
                let mut counts = other.counts(txn.view());
                other.dequeue(txn, &mut counts, &key);
                let hold = other.grant_with_token(txn, &mut counts, waiter, token);
                other.set_counts(txn, counts);
                granted.push(config::start_overdue_timer(txn, &other, hold));
                if other.prefix() != lock.prefix() {
                    open.push(other);
                }
            }
            counts = lock.counts(txn.view());
            present = held_mode(lock, txn.view());
        }
    }

    lock.set_counts(txn, counts);
}

/// Completes an upgrade. The new hold inherits the reentrancy count, and its overdue timer starts again.
pub(super) fn finish_conversion(txn: &mut Txn<'_>, lock: &Lock, before: &Hold, converted: Hold) -> Hold {
    config::clear_overdue(txn, lock, before);
    let converted = Hold { count: before.count, ..converted };
    lock.set_hold(txn, &converted);
    config::start_overdue_timer(txn, lock, converted)
}

/// Returns the shared hold that `waiter` wants to upgrade, if it is the only hold.
fn sole_hold(lock: &Lock, txn: &Txn<'_>, waiter: &WaitingClaim<Mode>) -> Option<Hold> {
    let mut holds = lock.holds(txn.view());
    let (_, hold) = holds.next()?;
    // A hold granted in this same entry is not upgraded yet, because no client would ever see it.
    (hold.session == waiter.session && holds.next().is_none() && !txn.is_new_token(hold.token))
        .then_some(hold)
}

/// Returns the wait queue entries of a claim on several locks, if the claim can be granted now.
pub(super) fn grantable_entries(
    view: View<'_>,
    waiter: &WaitingClaim<Mode>,
) -> Option<Vec<(Lock, Key, WaitingClaim<Mode>)>> {
    let position = |name: &str| {
        let lock = Lock::new(name);
        let (key, head) = lock.first_waiter(view)?;
        let admits = head.session == waiter.session
            && head.terms.can_join(held_mode(&lock, view))
            && config::closed_until(&lock, view).is_none();
        admits.then_some((lock, key, head))
    };
    waiter.together.iter().map(|name| position(name)).collect()
}

/// Corrects the counts and grants the next waiters, after the store has deleted the claims of ended sessions.
pub(super) fn on_sessions_ended(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], cause: Cause) {
    struct Gone {
        lock: Lock,
        waiters: u64,
        holds: Vec<Hold>,
    }

    let mut locks: BTreeMap<String, Gone> = BTreeMap::new();
    for (key, record) in gone {
        let Some((lock, name, part)) = Lock::parse_key(key) else { continue };
        let gone = locks.entry(name).or_insert(Gone { lock, waiters: 0, holds: Vec::new() });
        match part {
            ClaimKeyKind::Wait => {
                gone.waiters += 1;
                nesting::unindex(txn, key, record);
            }
            // A hold that was already broken does not close the lock.
            ClaimKeyKind::Hold(token) if !gone.lock.is_hold_valid(txn.view(), token) => {}
            ClaimKeyKind::Hold(_) => gone.holds.push(decoded(&record.value)),
            ClaimKeyKind::Other(_) => {}
        }
    }

    // Push the locks in reverse, so that they are popped and granted in name order.
    let mut left = Vec::new();
    for Gone { lock, waiters, holds } in locks.into_values().rev() {
        lock.subtract_from_counts(txn, waiters, 0);
        for hold in &holds {
            config::close_after(txn, &lock, hold, cause);
        }
        left.push(lock);
    }
    grant_waiters_of_all(txn, left);
}
