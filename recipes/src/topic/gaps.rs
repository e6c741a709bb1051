//! Tracks which lost messages a subscription has been told about, so that each loss is reported as a gap once.

use coracle_store::{Txn, View};

use super::log::{self, TopicHandle};
use super::position::MessagePosition;
use super::subscription::{Start, Subscription, SubscriptionName};
use super::{interests, legacy, losses, subject, unconsumed};

impl Subscription {
    /// Whether retention has removed unconsumed messages, and the next receive will report that.
    #[must_use]
    pub fn has_unreported_gap(&self, view: View<'_>, name: &SubscriptionName) -> bool {
        self.missed.is_some() || unreported_ahead(view, name, self).is_some()
    }

    /// Resets gap tracking for a new start position. With an explicit position, losses after it are reported. With
    /// `First`, `Last` or `New`, earlier losses are not.
    pub(super) fn reset_gap_tracking(&mut self, txn: &Txn<'_>, name: &SubscriptionName, start: Start) {
        self.missed = None;

        if txn.level().numbers_losses() {
            let known = matches!(start, Start::After(_));
            self.last_loss_seen = Some(if known { 0 } else { losses::latest_loss_number(txn.view()) });
            self.gap_reported_upto = 0;
        } else {
            let floor = log::floor(txn.view()).0;
            let first = start == Start::First && subject::is_pattern(&name.subject);
            self.gap_reported_upto = if first { floor } else { 0 };
        }
    }

    /// Records that a delivered but unsettled message no longer exists. It is reported as a gap if it counts as lost.
    pub(super) fn record_missed(
        &mut self,
        view: View<'_>,
        subject: &str,
        topic: &str,
        place: MessagePosition,
    ) {
        if TopicHandle::new(topic).has_lost(view, place.seq) {
            self.missed = losses::merge_gaps(self.missed, Some(place.as_gap_in(subject)));
        }
    }

    /// Keeps the losses so far for the next report, so that a new filter neither hides them nor adds to them.
    pub(super) fn settle_losses(&mut self, view: View<'_>, name: &SubscriptionName) {
        self.missed = losses::merge_gaps(self.missed, unreported_ahead(view, name, self));
        self.last_loss_seen = Some(losses::latest_loss_number(view));
    }
}

/// Returns the gap to report, if any, and marks it so that it is reported only once.
pub(super) fn report(
    txn: &mut Txn<'_>,
    name: &SubscriptionName,
    subscription: &mut Subscription,
) -> Option<(u64, u64)> {
    if !txn.level().numbers_losses() {
        return legacy::report_gap(txn, name, subscription);
    }

    unconsumed::record_tallied(txn, name, subscription);
    super::upgrade::end_lapse(txn, name, subscription);

    let ahead = unreported_ahead(txn.view(), name, subscription);
    if let Some((_, to)) = ahead {
        subscription.last_loss_seen = Some(losses::latest_loss_number(txn.view()));
        subscription.gap_reported_upto = to;
    }

    let gap = losses::merge_gaps(subscription.missed.take(), ahead);
    subscription.gaps += u64::from(gap.is_some());
    gap
}

/// Returns the range of the unreported losses after the cursor.
fn unreported_ahead(
    view: View<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
) -> Option<(u64, u64)> {
    let (from, to) = interests::find_gap(view, name, subscription)?;
    // A subscription that was notified before losses were numbered has only a position.
    if subscription.last_loss_seen.is_none() && to <= subscription.gap_reported_upto {
        return None;
    }

    let reported_upto = if subject::is_pattern(&name.subject) { 0 } else { subscription.gap_reported_upto };
    Some((from.max(reported_upto), to))
}
