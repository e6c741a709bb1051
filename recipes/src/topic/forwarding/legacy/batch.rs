//! Moves one batch of a subscription's messages into its queue.

use coracle_store::{Cause, Revision, Txn};

use super::{BEHIND, Behind};
use crate::queue::ForwardTarget;
use crate::topic::forwarding::key;
use crate::topic::position::MessagePosition;
use crate::topic::read::{self, ScanLimits};
use crate::topic::subscription::{Subscription, SubscriptionName};
use crate::topic::subscription_keys::SubscriptionKeys;
use crate::topic::{gaps, losses, skip, subject};

const MAX_MESSAGES: u64 = 256;
/// A batch ends with the message that brings the total size of the bodies to this many bytes.
const MAX_BYTES: usize = 1024 * 1024;
const MAX_SCANNED: usize = 1_024;

/// The result of a subscription's turn.
pub(super) struct Turn {
    pub scanned: usize,
    /// Whether the subscription is still behind.
    pub has_more: bool,
}

/// Forwards a subscription's next messages. Returns `None` if its queue cannot take any.
pub(super) fn forward(txn: &mut Txn<'_>, name: &SubscriptionName) -> Option<Turn> {
    let mut behind = Behind::read(txn.view(), name)?;
    let mut keys = name.keys();
    let before = keys.load(txn.view())?;
    let target = before.forward_target()?;
    let room = target.room(txn.view()).ok()?;

    let mut subscription = before.clone();
    gaps::report(txn, name, &mut subscription);
    subscription.last_loss_seen = Some(losses::latest_loss_number(txn.view()));
    if subject::is_pattern(&name.subject) {
        // The publishes in between were examined, and none matched.
        subscription.cursor = subscription.cursor.max(MessagePosition::after(behind.done));
    }

    let turn = if subscription.returned > 0 {
        forward_returned(txn, &keys, &mut subscription, target);
        Turn { scanned: 0, has_more: true }
    } else {
        forward_new(txn, name, &mut subscription, target, room, &mut behind)
    };

    if turn.has_more {
        behind.write(txn, name);
    } else {
        txn.delete(&key(BEHIND, name), Cause::Command);
    }
    if subscription != before {
        keys.store(txn, &subscription);
    }
    Some(turn)
}

/// Forwards the messages after the cursor, and updates `behind` to match.
fn forward_new(
    txn: &mut Txn<'_>,
    name: &SubscriptionName,
    subscription: &mut Subscription,
    target: ForwardTarget<'_>,
    room: u64,
    behind: &mut Behind,
) -> Turn {
    let messages = usize::try_from(room.min(MAX_MESSAGES)).unwrap_or(1);
    let limits = ScanLimits { messages, bytes: MAX_BYTES, scanned: MAX_SCANNED, whole_revisions: false };
    let scan = skip::matching(txn.view(), name, subscription, subscription.cursor, limits);

    let (added, refused) = scan.found.split_at(target.add(txn, &scan.found));
    count_forwarded(txn, subscription, added.len());
    if refused.is_empty() {
        subscription.cursor = scan.upto;
    } else if let Some(last) = added.last() {
        subscription.cursor = last.position;
    }

    let next = refused.first();
    let unfinished = next.map_or(subscription.cursor, |next| next.position).revision;
    behind.done = behind.done.max(Revision(unfinished.0.saturating_sub(1)));

    Turn { scanned: scan.scanned, has_more: !scan.end || next.is_some() }
}

/// Forwards a message whose delivery began before the subscription started to forward, and has failed. The queue must
/// have room for it.
fn forward_returned(
    txn: &mut Txn<'_>,
    keys: &SubscriptionKeys<'_>,
    subscription: &mut Subscription,
    target: ForwardTarget<'_>,
) {
    let (position, returned) = keys.first_returned(txn.view()).expect("the count matches the keys");
    if let Some(found) = read::message(txn.view(), &returned.topic, position.seq) {
        let added = target.add(txn, &[found]);
        count_forwarded(txn, subscription, added);
    } else {
        subscription.record_missed(txn.view(), keys.subject, &returned.topic, position);
    }

    txn.delete(&keys.returned(position), Cause::Command);
    subscription.returned -= 1;
}

fn count_forwarded(txn: &Txn<'_>, subscription: &mut Subscription, count: usize) {
    if count > 0 {
        subscription.delivered += count as u64;
        subscription.acked += count as u64;
        subscription.last_read = Some(txn.now());
    }
}
