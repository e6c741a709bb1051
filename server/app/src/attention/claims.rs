//! The rules for locks and semaphores that have waiters or an overdue holder.

use coracle_api::AttentionItem;
use coracle_recipes::{lock, semaphore, survey};
use coracle_store::{Millis, ResourceType, Timestamp, View};

use super::{Assessment, Kind, Rules, Subject, before, quantity};

/// A cycle of waiters is a deadlock after this time, or earlier if other work counts as stalled earlier.
const DEADLOCK_AFTER: Millis = Millis(10_000);

pub(super) fn assess_lock(rules: &Rules, view: View<'_>, name: &str) -> Assessment {
    let Some(lock) = lock::read(view, name, 1) else { return Assessment::default() };
    let subject = Subject::new(lock::NAME, name);
    let show = subject.command("show");
    let release = subject.command("break");
    let waiting_since = lock.waiters.first().map(|waiter| waiter.since);

    let overdue = || {
        let hold = lock.holders.iter().find(|hold| hold.overdue)?;
        let text = format!(
            "has been held for longer than its max_hold. Find the holder with {show}. If it hangs, stop it or run \
             {release}."
        );
        Some(subject.problem(Kind::OverdueHold, Some(hold.since), &text))
    };

    let long_wait = || {
        // With `max_hold`, the lock itself states how long a hold may last.
        let is_unlimited = lock.config.as_ref().is_none_or(|it| it.max_hold.0 == 0);
        let since =
            stalled_since(rules, waiting_since?, survey::last_grant(view, lock::RESOURCE_TYPE, name)?)?;
        let text = format!(
            "has {}, and is not being released. Find the holder with {show}. If it hangs, stop it or run {release}. \
             If long holds are normal, set the lock's max_hold.",
            quantity(lock.waiting as u64, "waiter")
        );
        is_unlimited.then(|| subject.problem(Kind::Waiters, Some(since), &text))
    };

    let problem = deadlock(rules, view, lock::RESOURCE_TYPE, subject, waiting_since);
    Assessment {
        problems: problem.or_else(overdue).or_else(long_wait).into_iter().collect(),
        is_notable: true,
    }
}

pub(super) fn assess_semaphore(rules: &Rules, view: View<'_>, name: &str) -> Assessment {
    let Some(semaphore) = semaphore::read(view, name, 1) else { return Assessment::default() };
    let subject = Subject::new(semaphore::NAME, name);
    let waiting_since = semaphore.waiters.first().map(|waiter| waiter.since);
    let long_wait = || {
        let since =
            stalled_since(rules, waiting_since?, survey::last_grant(view, semaphore::RESOURCE_TYPE, name)?)?;
        let text = format!(
            "has {}, and grants no permits. Find the holders with {}. Stop those that hang, or raise the limit.",
            quantity(semaphore.waiting as u64, "waiter"),
            subject.command("show")
        );
        Some(subject.problem(Kind::Waiters, Some(since), &text))
    };
    let problem = deadlock(rules, view, semaphore::RESOURCE_TYPE, subject, waiting_since);
    Assessment { problems: problem.or_else(long_wait).into_iter().collect(), is_notable: true }
}

/// Returns since when a wait queue has stood still, if that is too long. A long queue that advances is not stalled.
/// Neither is one without a holder, which waits for `min_hold`, `lock_delay` or another lock.
fn stalled_since(rules: &Rules, waiting_since: Timestamp, last_grant: Timestamp) -> Option<Timestamp> {
    Some(waiting_since.max(last_grant)).filter(|since| *since <= rules.stalled.time)
}

fn deadlock(
    rules: &Rules,
    view: View<'_>,
    resource_type: ResourceType,
    subject: Subject<'_>,
    waiting_since: Option<Timestamp>,
) -> Option<AttentionItem> {
    let cutoff = before(rules.now, DEADLOCK_AFTER).max(rules.stalled.time);
    let since = waiting_since.filter(|since| *since <= cutoff)?;
    survey::is_deadlocked(view, resource_type, subject.name, cutoff).then(|| {
        let text = format!(
            "is blocked by a deadlock: its holder waits for a lock or semaphore that can never become free. Find the holder with {} and \
             restart it. Then acquire locks and semaphores in the same order everywhere.",
            subject.command("show")
        );
        subject.problem(Kind::Deadlock, Some(since), &text)
    })
}
