//! Decides when a round of forwarding is due, and runs it within the budget of one entry.

use std::collections::VecDeque;

use coracle_store::{Revision, Timestamp, Txn, View};

use super::{BEHIND, Behind, batch, held_back, resume_retention, wake};
use crate::queue::HeldBack;
use crate::shared::timer::ENTRY_COST_BUDGET;
use crate::topic::forwarding::round::{BATCH_DELAY, SCANNED_PER_COST, examine_publishes};
use crate::topic::forwarding::{Progress, name_of, publishes_after};
use crate::topic::log::{decoded, global_key};
use crate::topic::subscription::SubscriptionName;

/// A subscription that is behind.
struct Lagging {
    name: SubscriptionName,
    done: Revision,
    /// When it last had a turn, or fell behind.
    since: Revision,
    held_back: Option<HeldBack>,
}

/// Returns when the next round has work to do.
pub(crate) fn due(view: View<'_>) -> Option<Timestamp> {
    let progress = Progress::read(view)?;
    let lagging = lagging(view);
    if lagging.iter().any(|it| it.held_back.is_none()) || horizon(progress, &lagging) != progress.horizon {
        return Some(view.now());
    }

    let (_, publication) = publishes_after(view, progress.examined).next()?;
    Some(publication.time.after(BATCH_DELAY))
}

/// Runs one round.
pub(crate) fn advance(txn: &mut Txn<'_>) {
    let Some(mut progress) = Progress::read(txn.view()) else { return };
    let (examined, matching) = examine_publishes(txn.view(), progress.examined);
    progress.examined = examined;
    for name in &matching {
        wake(txn, name);
    }
    take_turns(txn);

    let horizon = horizon(progress, &lagging(txn.view()));
    if horizon > progress.horizon {
        resume_retention(txn);
    }
    Progress { horizon, ..progress }.write(txn);
}

/// Lets the subscriptions that are behind move one batch each in turn, those that have waited longest first.
fn take_turns(txn: &mut Txn<'_>) {
    let mut lagging = lagging(txn.view());
    lagging.retain(|it| it.held_back.is_none());
    lagging.sort_by_key(|it| it.since);
    let mut turns: VecDeque<_> = lagging.into_iter().map(|it| it.name).collect();

    let end = txn.cost() + ENTRY_COST_BUDGET;
    let mut scanned = 0;
    while txn.cost() + scanned / SCANNED_PER_COST < end
        && let Some(name) = turns.pop_front()
    {
        let Some(turn) = batch::forward(txn, &name) else { continue };
        scanned += turn.scanned;
        if turn.has_more {
            turns.push_back(name);
        }
    }
}

fn lagging(view: View<'_>) -> Vec<Lagging> {
    let records = view.forward_from_prefix(global_key(BEHIND, &[]));
    let lagging = records.filter_map(|(key, record)| {
        let name = name_of(key)?;
        let Behind { done, .. } = decoded(&record.value);
        Some(Lagging { done, since: record.mod_revision, held_back: held_back(view, &name), name })
    });
    lagging.collect()
}

/// Computes [`Progress::horizon`]. A subscriber's own limits must not suspend the retention of other people's topics.
/// A full quota does suspend it, so that publishes are rejected instead of displacing messages.
fn horizon(progress: Progress, lagging: &[Lagging]) -> Revision {
    let awaited = lagging.iter().filter(|it| matches!(it.held_back, None | Some(HeldBack::Quota)));
    awaited.map(|it| it.done).fold(progress.examined, Revision::min)
}
