//! Topic behavior at feature level 1, which is needed to replay its log entries. A new topic started after the last seq
//! of all deleted topics, and losses were identified only by their revision.

use coracle_store::{Txn, View};

use super::log::{
    FLOOR, TopicHandle, TopicState, TopicWatermark, floor, global_key, put_number, put_watermark, watermark,
};
use super::subscription::{Subscription, SubscriptionName};
use super::{read, subject};

/// Maximum number of a pattern's topics that one receive scanned to report a loss.
const MAX_SCANNED_TOPICS: usize = 64;

/// Maximum number of messages that one entry of a topic deletion removed.
pub(super) const DELETE_BATCH: u64 = 4_096;

/// Records a topic's losses by raising the global floor.
pub(super) fn record_loss(txn: &mut Txn<'_>, log: &TopicState) {
    if log.floor_revision > floor(txn.view()) {
        put_number(txn, global_key(FLOOR, &[]), log.floor_revision.0);
    }
}

/// Raises the watermark when a topic is deleted.
pub(super) fn record_deleted_topic(txn: &mut Txn<'_>, log: &TopicState) {
    let mark = watermark(txn.view());
    let seq = mark.seq.max(log.last_seq);
    let revision = mark.revision.max(log.floor_revision);
    let raised = TopicWatermark { seq, revision, lost: None };
    if raised != mark {
        put_watermark(txn, &raised);
    }
}

/// Returns the gap to report to a subscription, if any, and marks it as reported.
pub(super) fn report_gap(
    txn: &Txn<'_>,
    name: &SubscriptionName,
    subscription: &mut Subscription,
) -> Option<(u64, u64)> {
    let (from, to) = find_gap(txn.view(), &name.subject, subscription)?;
    if to <= subscription.gap_reported_upto {
        return None;
    }
    let from = from.max(subscription.gap_reported_upto);
    subscription.gap_reported_upto = to;
    subscription.gaps += 1;
    Some((from, to))
}

fn find_gap(view: View<'_>, subject: &str, subscription: &Subscription) -> Option<(u64, u64)> {
    let after = subscription.cursor;
    if !subject::is_pattern(subject) {
        let topic = TopicHandle::new(subject);
        let floor = topic.log(view).unwrap_or_else(|| topic.initial_state(view)).floor;
        return (after.seq < floor).then_some((after.seq, floor));
    }

    let from = after.revision;
    let floor = floor(view);
    if from >= floor {
        return None;
    }

    let mut newest = watermark(view).revision;
    let mut last: Option<String> = None;
    let mut scanned = 0;
    while newest < floor {
        let Some(name) = read::names(view, subject::literal_prefix(subject), last.as_deref(), 1).pop() else {
            break;
        };
        scanned += 1;
        if scanned > MAX_SCANNED_TOPICS {
            newest = floor;
            break;
        }

        if subject::covers(subject, &name)
            && let Some(log) = TopicHandle::new(&name).log(view)
        {
            newest = newest.max(log.floor_revision);
        }
        last = Some(name);
    }

    (newest > from).then_some((from.0, newest.0))
}
