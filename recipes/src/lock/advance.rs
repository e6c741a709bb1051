//! Ends holds and grants locks to the waiters at the head of their queues.

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::{Cause, Key, Record, Refusal as StoreRefusal, Revision, Txn, View};

use super::{FAMILY, Hold, Lock, Mode, Place, config};
use crate::line::Terms as _;
use crate::line::{BLOCKERS, Counts, Part, WAIT, Waiter, decoded};
use crate::sweep;

/// Wait queue ranks: an upgrade from shared to exclusive sorts before all other waiters.
pub(super) const CONVERTS: u8 = 0;
pub(super) const ARRIVES: u8 = 1;

impl Mode {
    /// Returns whether a claim in this mode can be granted while the lock is held in the mode `held`.
    pub(super) fn joins(self, held: Option<Mode>) -> bool {
        held.is_none_or(|held| self.shares(&held))
    }
}

/// Returns the mode in which a lock is held, or `None` if it is free.
pub(super) fn mode(lock: &Lock, view: View<'_>) -> Option<Mode> {
    lock.first_hold(view).map(|hold| hold.terms)
}

/// Returns a waiter's position and blockers. The cost is the distance to the nearer end of the queue.
pub(super) fn place(lock: &Lock, view: View<'_>, key: &Key, waiter: Waiter<Mode>) -> Place {
    Place { closed_until: config::closed(lock, view), ..lock.place(view, key, waiter) }
}

/// Returns the position of a pending upgrade. The session's own hold is not listed as a blocker.
pub(super) fn place_of_convert(lock: &Lock, view: View<'_>, key: &Key, waiter: Waiter<Mode>) -> Place {
    let mut place = place(lock, view, key, waiter);
    place.blockers.retain(|hold| hold.session != place.session);
    place
}

/// Returns the position that is farther back, with the blockers of both.
pub(super) fn farther(one: Place, other: Place) -> Place {
    let (mut place, nearer) = if other.position > one.position { (other, one) } else { (one, other) };
    place.blockers.extend(nearer.blockers);
    place.blockers.truncate(BLOCKERS);
    place.closed_until = place.closed_until.max(nearer.closed_until);
    place
}

/// Grants a claim that is not in the wait queue.
pub(super) fn grant(txn: &mut Txn<'_>, lock: &Lock, waiter: Waiter<Mode>) -> Hold {
    let token = txn.token();
    grant_as(txn, lock, waiter, token)
}

/// Like [`grant_directly`], with a fencing token that one claim uses for several locks.
pub(super) fn grant_as(txn: &mut Txn<'_>, lock: &Lock, waiter: Waiter<Mode>, token: Revision) -> Hold {
    if lock.has_at_most(txn.view(), 0) {
        return lock.grant_as(txn, &mut Counts::default(), waiter, token);
    }
    let mut counts = lock.counts(txn.view());
    let hold = lock.grant_as(txn, &mut counts, waiter, token);
    lock.set_counts(txn, counts);
    config::watch_over(txn, lock, hold)
}

/// Ends a hold that its holder releases, and closes the lock if its configuration requires that.
pub(super) fn end(txn: &mut Txn<'_>, lock: &Lock, hold: &Hold, cause: Cause) -> Result<(), StoreRefusal> {
    take_away(txn, lock, hold, cause, Lock::settle_counts)?;
    config::close_after(txn, lock, hold, cause);
    Ok(())
}

/// Ends a hold without closing the lock, so that another hold can follow immediately.
pub(super) fn end_now(txn: &mut Txn<'_>, lock: &Lock, hold: &Hold, cause: Cause) -> Result<(), StoreRefusal> {
    take_away(txn, lock, hold, cause, Lock::set_counts)
}

/// Deletes a hold and its pending upgrade, if any. `write` stores the counts.
fn take_away(
    txn: &mut Txn<'_>,
    lock: &Lock,
    hold: &Hold,
    cause: Cause,
    write: fn(&Lock, &mut Txn<'_>, Counts),
) -> Result<(), StoreRefusal> {
    let mut counts = lock.counts(txn.view());
    lock.end(txn, &mut counts, hold, cause)?;
    if let Some((key, _)) = lock.waiter(txn.view(), hold.session) {
        lock.leave(txn, &mut counts, &key);
    }
    write(lock, txn, counts);
    config::clear_overdue(txn, lock, hold);
    Ok(())
}

/// Removes a waiting claim from all of its wait queues, and grants the waiters that this unblocks. Returns the new
/// holds.
pub(super) fn leave(txn: &mut Txn<'_>, lock: Lock, key: &Key, waiter: &Waiter<Mode>) -> Vec<Hold> {
    let mut left = vec![lock];
    if waiter.together.is_empty() {
        leave_one(txn, &left[0], key);
    } else {
        left = waiter.together.iter().map(|name| Lock::new(name)).collect();
        for lock in &left {
            if let Some((key, _)) = lock.waiter(txn.view(), waiter.session) {
                leave_one(txn, lock, &key);
            }
        }
    }
    move_all(txn, left)
}

/// Removes the pending upgrade, if any, after all holds were broken.
pub(super) fn forget_converting(txn: &mut Txn<'_>, lock: &Lock) {
    if let Some((key, _)) = lock.first_waiter(txn.view()).filter(|(key, _)| lock.rank(key) == CONVERTS) {
        leave_one(txn, lock, &key);
    }
}

fn leave_one(txn: &mut Txn<'_>, lock: &Lock, key: &Key) {
    let mut counts = lock.counts(txn.view());
    lock.leave(txn, &mut counts, key);
    lock.set_counts(txn, counts);
}

/// Grants waiters from the head of the queue while the lock admits them, and returns the new holds. No other waiter is
/// touched.
pub(super) fn advance(txn: &mut Txn<'_>, lock: Lock) -> Vec<Hold> {
    move_all(txn, vec![lock])
}

/// Like [`grant_waiters`], for many locks. Granting a claim on several locks can unblock each of their queues.
fn move_all(txn: &mut Txn<'_>, mut open: Vec<Lock>) -> Vec<Hold> {
    let mut granted = Vec::new();
    while let Some(lock) = open.pop() {
        if config::closed(&lock, txn.view()).is_none() {
            move_one(txn, &lock, &mut granted, &mut open);
        }
        lock.tidy(txn);
    }
    granted
}

fn move_one(txn: &mut Txn<'_>, lock: &Lock, granted: &mut Vec<Hold>, open: &mut Vec<Lock>) {
    let mut counts = lock.counts(txn.view());
    let mut present = mode(lock, txn.view());
    let before = granted.len();
    while let Some((key, waiter)) = lock.first_waiter(txn.view()) {
        // The first waiter of each queue is granted by the entry that frees the lock, however many locks it frees.
        if granted.len() > before && granted.len() >= sweep::step(txn) {
            sweep::go_on(txn, FAMILY, &lock.timer(&[WAIT]));
            break;
        }
        if lock.rank(&key) == CONVERTS {
            let Some(hold) = alone(lock, txn, &waiter) else { break };
            present = Some(waiter.terms);
            txn.delete(&lock.hold_key(&hold), Cause::Command);
            // The hold continues in the new mode and keeps its note.
            let waiter = Waiter { meta: hold.meta.clone(), ..waiter };
            let converted = lock.grant_waiting(txn, &mut counts, &key, waiter);
            granted.push(go_on(txn, lock, &hold, converted));
        } else if waiter.together.is_empty() {
            if !waiter.terms.joins(present) {
                break;
            }
            present = Some(waiter.terms);
            let hold = lock.grant_waiting(txn, &mut counts, &key, waiter);
            granted.push(config::watch_over(txn, lock, hold));
        } else {
            // Each lock's counts are reread below, so write this lock's first.
            lock.set_counts(txn, counts);
            let Some(places) = at_the_head_of_all(txn.view(), &waiter) else { return };
            let token = txn.token();
            for (other, key, waiter) in places {
                let mut counts = other.counts(txn.view());
                other.leave(txn, &mut counts, &key);
                let hold = other.grant_as(txn, &mut counts, waiter, token);
                other.set_counts(txn, counts);
                granted.push(config::watch_over(txn, &other, hold));
                if other.prefix() != lock.prefix() {
                    open.push(other);
                }
            }
            counts = lock.counts(txn.view());
            present = mode(lock, txn.view());
        }
    }
    lock.set_counts(txn, counts);
}

/// Completes an upgrade. The new hold inherits the reentrancy count, and its overdue timer starts again.
pub(super) fn go_on(txn: &mut Txn<'_>, lock: &Lock, before: &Hold, converted: Hold) -> Hold {
    config::clear_overdue(txn, lock, before);
    let converted = Hold { count: before.count, ..converted };
    lock.set_hold(txn, &converted);
    config::watch_over(txn, lock, converted)
}

/// Returns the shared hold that `waiter` wants to upgrade, if it is the only hold.
fn alone(lock: &Lock, txn: &Txn<'_>, waiter: &Waiter<Mode>) -> Option<Hold> {
    let mut holds = lock.holds(txn.view());
    let (_, hold) = holds.next()?;
    // A hold granted in this same entry is not upgraded yet, because no client would ever see it.
    (hold.session == waiter.session && holds.next().is_none() && !txn.is_new(hold.token)).then_some(hold)
}

/// Returns the wait queue entries of a claim on several locks, if the claim can be granted now.
pub(super) fn at_the_head_of_all(
    view: View<'_>,
    waiter: &Waiter<Mode>,
) -> Option<Vec<(Lock, Key, Waiter<Mode>)>> {
    let place = |name: &str| {
        let lock = Lock::new(name);
        let (key, head) = lock.first_waiter(view)?;
        let admits = head.session == waiter.session
            && head.terms.joins(mode(&lock, view))
            && config::closed(&lock, view).is_none();
        admits.then_some((lock, key, head))
    };
    waiter.together.iter().map(|name| place(name)).collect()
}

/// Corrects the counts and grants the next waiters, after the store has deleted the claims of ended sessions.
pub(super) fn released(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], cause: Cause) {
    struct Gone {
        lock: Lock,
        waiters: u64,
        holds: Vec<Hold>,
    }
    let mut locks: BTreeMap<String, Gone> = BTreeMap::new();
    for (key, record) in gone {
        let Some((lock, name, part)) = Lock::of(key) else { continue };
        let gone = locks.entry(name).or_insert(Gone { lock, waiters: 0, holds: Vec::new() });
        match part {
            Part::Wait => gone.waiters += 1,
            // A hold that was already broken does not close the lock.
            Part::Hold(token) if !gone.lock.stands(txn.view(), token) => {}
            Part::Hold(_) => gone.holds.push(decoded(&record.value)),
            Part::Other(_) => {}
        }
    }
    // Push the locks in reverse, so that they are popped and granted in name order.
    let mut left = Vec::new();
    for Gone { lock, waiters, holds } in locks.into_values().rev() {
        lock.left(txn, waiters, 0);
        for hold in &holds {
            config::close_after(txn, &lock, hold, cause);
        }
        left.push(lock);
    }
    move_all(txn, left);
}
