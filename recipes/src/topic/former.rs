//! Topic behavior at feature level 1, which is needed to replay its log entries. A new topic started after the last seq
//! of all deleted topics, and losses were identified only by their revision.

use coracle_store::{Txn, View};

use super::log::{FLOOR, Log, Mark, Topic, floor, mark, put_mark, put_number, whole};
use super::subscription::{Name, Subscription};
use super::{read, subject};

/// Maximum number of a pattern's topics that one receive scanned to report a loss.
const TOPICS: usize = 64;

/// Maximum number of messages that one entry of a topic deletion removed.
pub(super) const DELETE_SLICE: u64 = 4_096;

/// Records a topic's losses by raising the global floor.
pub(super) fn lose(txn: &mut Txn<'_>, log: &Log) {
    if log.floor_revision > floor(txn.view()) {
        put_number(txn, whole(FLOOR, &[]), log.floor_revision.0);
    }
}

/// Raises the watermark when a topic is deleted.
pub(super) fn forget(txn: &mut Txn<'_>, log: &Log) {
    let mark = mark(txn.view());
    let (seq, revision) = (mark.seq.max(log.last_seq), mark.revision.max(log.floor_revision));
    let raised = Mark { seq, revision, lost: None };
    if raised != mark {
        put_mark(txn, &raised);
    }
}

/// Returns the gap to report to a subscription, if any, and marks it as reported.
pub(super) fn told(txn: &Txn<'_>, name: &Name, subscription: &mut Subscription) -> Option<(u64, u64)> {
    let (from, to) = lost(txn.view(), &name.subject, subscription)?;
    if to <= subscription.gap_told {
        return None;
    }
    let from = from.max(subscription.gap_told);
    (subscription.gap_told, subscription.gaps) = (to, subscription.gaps + 1);
    Some((from, to))
}

fn lost(view: View<'_>, subject: &str, subscription: &Subscription) -> Option<(u64, u64)> {
    let after = subscription.cursor;
    if !subject::is_pattern(subject) {
        let topic = Topic::new(subject);
        let floor = topic.log(view).unwrap_or_else(|| topic.born(view)).floor;
        return (after.seq < floor).then_some((after.seq, floor));
    }
    let (from, floor) = (after.revision, floor(view));
    if from >= floor {
        return None;
    }
    let mut newest = mark(view).revision;
    let mut last: Option<String> = None;
    let mut looked = 0;
    while newest < floor {
        let Some(name) = read::names(view, subject::stem(subject), last.as_deref(), 1).pop() else { break };
        looked += 1;
        if looked > TOPICS {
            newest = floor;
            break;
        }
        if subject::covers(subject, &name)
            && let Some(log) = Topic::new(&name).log(view)
        {
            newest = newest.max(log.floor_revision);
        }
        last = Some(name);
    }
    (newest > from).then_some((from.0, newest.0))
}
