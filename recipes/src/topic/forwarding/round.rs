//! Decides when a round of forwarding is due, and runs it within the budget of one entry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coracle_store::{Millis, Revision, Timestamp, Txn, View};

use super::behind::Behind;
use super::feed::{self, Feed, Wait};
use super::{FORWARDING, Progress, denied, name_of, publishes_after, resume_retention, spared_for, turn};
use crate::shared::timer::ENTRY_COST_BUDGET;
use crate::topic::log::global_key;
use crate::topic::position::MessagePosition;
use crate::topic::subject_index;
use crate::topic::subscription::{self, SubscriptionName};

/// A publish waits this long for a round, so that a stream of publishes does not cause one round each.
pub(super) const BATCH_DELAY: Millis = Millis(10);
/// A round examines this many publishes, and the rest of the last one's revision.
const MAX_EXAMINED: usize = 8_192;
/// Scanning this many messages costs a round as much as writing one key.
pub(super) const SCANNED_PER_COST: usize = 8;

/// The subscriptions that have fallen behind in this round, by queue. Most catch up before they would be stored.
type Woken = BTreeMap<Box<str>, Vec<(SubscriptionName, Behind)>>;

pub(super) fn due(view: View<'_>) -> Option<Timestamp> {
    let progress = Progress::read(view)?;
    let next = publishes_after(view, progress.examined).next();
    next.map(|(_, publication)| publication.time.after(BATCH_DELAY)).into_iter().chain(feed::due(view)).min()
}

pub(super) fn advance(txn: &mut Txn<'_>) {
    let Some(progress) = Progress::read(txn.view()) else { return };
    let (examined, matching) = examine_publishes(txn.view(), progress.examined);
    let mut woken = wake(txn.view(), matching, progress.examined);
    take_turns(txn, &mut woken, examined);

    for (queue, subscriptions) in woken {
        for (name, behind) in subscriptions {
            behind.write(txn, &name);
        }
        // A role may hold the feed back for a message that is gone.
        if Feed::read(txn.view(), &queue).is_none_or(|feed| matches!(feed.wait, Wait::Role(_))) {
            Feed::request_turn(txn, &queue);
        }
    }

    Progress { examined, ..progress }.write(txn);
    resume_retention(txn, &spared_for(""));
}

/// Returns the last revision of the next publishes, and the subscriptions that they match.
pub(super) fn examine_publishes(view: View<'_>, mut examined: Revision) -> (Revision, Vec<SubscriptionName>) {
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

    (examined, matching)
}

/// Selects the subscriptions that were not behind, and so have forwarded everything up to the revision `done`.
fn wake(view: View<'_>, names: Vec<SubscriptionName>, done: Revision) -> Woken {
    let mut woken = Woken::new();
    for name in
        names.into_iter().filter(|name| !Behind::exists(view, name) && !denied::is_suspended(view, name))
    {
        let subscription = subscription::read(view, &name).expect("the index matches the subscriptions");
        let behind = Behind::new(&subscription, MessagePosition::after(done));
        woken.entry(behind.queue.clone()).or_default().push((name, behind));
    }
    woken
}

/// Lets the feeds move one batch each in turn, those that have waited longest first.
fn take_turns(txn: &mut Txn<'_>, woken: &mut Woken, examined: Revision) {
    let mut turns = VecDeque::from(feed::ready(txn.view()));
    turns.extend(woken.keys().filter(|queue| Feed::read(txn.view(), queue).is_none()).cloned());

    let end = txn.cost() + ENTRY_COST_BUDGET;
    let mut scanned = 0;
    while txn.cost() + scanned / SCANNED_PER_COST < end
        && let Some(queue) = turns.pop_front()
    {
        // An earlier turn may have taken the space or the rate that this feed waits for.
        if Feed::read(txn.view(), &queue).is_some_and(|feed| !feed.wait.is_over(txn.view())) {
            continue;
        }

        scanned += turn::take(txn, &queue, woken.remove(&queue).unwrap_or_default(), examined);
        if Feed::read(txn.view(), &queue).is_some() {
            turns.push_back(queue);
        }
    }
}
