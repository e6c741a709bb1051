//! Decides when a round of forwarding is due, and runs it within the budget of one entry.

use std::collections::{BTreeSet, VecDeque};

use coracle_store::{Millis, Revision, Timestamp, Txn, View};

use super::{
    BEHIND, Behind, FORWARDING, Progress, batch, held_back, name_of, publishes_after, resume_retention, wake,
};
use crate::queue::HeldBack;
use crate::shared::timer::ENTRY_COST_BUDGET;
use crate::topic::log::{decoded, global_key};
use crate::topic::subject_index;
use crate::topic::subscription::SubscriptionName;

/// A publish waits this long for a round, so that a stream of publishes does not cause one round each.
const BATCH_DELAY: Millis = Millis(10);
/// A round examines this many publishes, and the rest of the last one's revision.
const MAX_EXAMINED: usize = 8_192;
/// Scanning this many messages costs a round as much as writing one key.
const SCANNED_PER_COST: usize = 8;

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
    progress.examined = examine_publishes(txn, progress.examined);
    take_turns(txn);

    let horizon = horizon(progress, &lagging(txn.view()));
    if horizon > progress.horizon {
        resume_retention(txn);
    }
    Progress { horizon, ..progress }.write(txn);
}

/// Wakes the subscriptions that the next publishes match. Returns the last revision that it has examined.
fn examine_publishes(txn: &mut Txn<'_>, mut examined: Revision) -> Revision {
    let view = txn.view();
    let index = global_key(FORWARDING, &[]);
    let mut topics = BTreeSet::new();
    let mut subjects = BTreeSet::new();
    let mut matching = Vec::new();

    for (count, (id, publication)) in publishes_after(view, examined).enumerate() {
        if id.revision > examined
            && (count >= MAX_EXAMINED || topics.len() + matching.len() >= ENTRY_COST_BUDGET)
        {
            break;
        }
        examined = id.revision;
        if !topics.insert(publication.topic.clone()) {
            continue;
        }

        for subject in subject_index::covering(view, &index, &publication.topic) {
            if subjects.insert(subject.clone()) {
                matching.extend(view.forward_from_prefix(subject).filter_map(|(key, _)| name_of(key)));
            }
        }
    }

    for name in &matching {
        wake(txn, name);
    }
    examined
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
