//! Finds deadlocks in which semaphores take part. Those among locks alone are [rejected](crate::lock) as they arise.
//!
//! As in that check, a session is one actor that releases its holds once all of its waiting claims are granted. The
//! search is bounded, and assumes that whatever it has not examined will finish. It can therefore miss a deadlock, but
//! does not invent one.

use std::collections::{BTreeMap, BTreeSet};

use coracle_store::{Key, ResourceType, SessionId, Timestamp, View};

use crate::lock::{self, Mode, nesting};
use crate::semaphore::{self, Permits};
use crate::wait_queue::{ClaimKeyKind, ClaimTerms, WaitQueue, WaitingClaim, decoded};

/// The number of sessions in one search, of claims per session and resource type, and of holders per object.
const EXAMINED: usize = 32;

/// A waiting claim. It is never granted if holders that never finish keep more than `spare` units.
struct Wait {
    holders: Vec<(SessionId, u64)>,
    spare: u64,
}

/// Returns whether the first waiter of a lock or semaphore waits, directly or indirectly, for a cycle of sessions. Only
/// claims that have waited since `cutoff` or longer count, because threads that share a session can form brief cycles.
#[must_use]
pub fn is_deadlocked(view: View<'_>, resource_type: ResourceType, name: &str, cutoff: Timestamp) -> bool {
    let first = match resource_type {
        lock::RESOURCE_TYPE => WaitQueue::<Mode>::new(name).first_waiter(view).map(|(key, _)| key),
        _ => WaitQueue::<Permits>::new(name).first_waiter(view).map(|(key, _)| key),
    };
    let Some(start) = first.and_then(|key| Wait::read(view, &key, cutoff)) else { return false };

    let mut waits = BTreeMap::new();
    let mut frontier: Vec<_> = start.sessions().collect();
    while let Some(session) = frontier.pop().filter(|_| waits.len() < EXAMINED) {
        waits.entry(session).or_insert_with(|| {
            let own = waits_of(view, session, cutoff);
            frontier.extend(own.iter().flat_map(Wait::sessions));
            own
        });
    }

    let mut stuck: BTreeSet<_> = waits.keys().copied().collect();
    while let Some(free) = stuck.iter().find(|it| !waits[it].iter().any(|wait| wait.is_blocked_by(&stuck))) {
        stuck.remove(&free.clone());
    }
    start.is_blocked_by(&stuck)
}

fn waits_of(view: View<'_>, session: SessionId, cutoff: Timestamp) -> Vec<Wait> {
    let claims = |resource_type: ResourceType| {
        let prefix = [resource_type.0];
        view.attached_under(session, &prefix).take(EXAMINED).cloned().collect::<Vec<_>>()
    };
    let enclosed = nesting::enclosed_claims(view, session).take(EXAMINED);
    let keys = [lock::RESOURCE_TYPE, semaphore::RESOURCE_TYPE].into_iter().flat_map(claims).chain(enclosed);
    keys.filter_map(|key| Wait::read(view, &key, cutoff)).collect()
}

impl Wait {
    /// Returns `None` unless `key` is a claim that has waited since `cutoff` or longer.
    fn read(view: View<'_>, key: &Key, cutoff: Timestamp) -> Option<Self> {
        if key.resource_type() == lock::RESOURCE_TYPE {
            let (lock, _, waiter) = old_waiter::<Mode>(view, key, cutoff)?;
            let holds = lock.holds(view).map(|(_, hold)| hold).take(EXAMINED);
            let blocking = holds.filter(|hold| {
                hold.session != waiter.session && !hold.terms.is_compatible_with(&waiter.terms)
            });
            return Some(Self { holders: blocking.map(|hold| (hold.session, 1)).collect(), spare: 0 });
        }
        let (semaphore, name, waiter) = old_waiter::<Permits>(view, key, cutoff)?;
        let holds = semaphore.holds(view).take(EXAMINED);
        Some(Self {
            holders: holds.map(|(_, hold)| (hold.session, hold.terms.units())).collect(),
            spare: semaphore::limit(view, &name)?.checked_sub(waiter.terms.units())?,
        })
    }

    fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.holders.iter().map(|(session, _)| *session)
    }

    fn is_blocked_by(&self, stuck: &BTreeSet<SessionId>) -> bool {
        let kept = self.holders.iter().filter(|(session, _)| stuck.contains(session));
        kept.map(|(_, units)| units).sum::<u64>() > self.spare
    }
}

fn old_waiter<T: ClaimTerms>(
    view: View<'_>,
    key: &Key,
    cutoff: Timestamp,
) -> Option<(WaitQueue<T>, String, WaitingClaim<T>)> {
    let (queue, name, ClaimKeyKind::Wait) = WaitQueue::<T>::parse_key(key)? else { return None };
    let waiter: WaitingClaim<T> = decoded(&view.get(key)?.value);
    (waiter.since <= cutoff).then_some((queue, name, waiter))
}
