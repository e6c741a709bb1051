//! Gives a subscription's [suspects](crate::shared::suspects) their last delivery one at a time.

use coracle_store::{Millis, Revision, Txn};

use super::delivery::delay;
use super::log::decoded;
use super::position::MessagePosition;
use super::subscription::{Subscription, SubscriptionName};
use super::subscription_keys::{InFlight, SubscriptionKeys};
use crate::shared::suspects::{MAX_SUSPECTS, is_suspect};

/// Records a message whose delivery was abandoned if it is a suspect. Returns whether it must wait for its turn.
pub(super) fn add(
    txn: &mut Txn<'_>,
    keys: &SubscriptionKeys<'_>,
    subscription: &mut Subscription,
    position: MessagePosition,
    deliveries: u64,
) -> bool {
    let is_forwarded = subscription.forwarder_roles.is_some();
    if is_forwarded || !is_suspect(txn, deliveries, subscription.settings.max_deliveries) {
        return false;
    }
    advance(txn, keys, subscription);
    let suspects = subscription.suspects.get_or_insert_default();
    if suspects.len() == MAX_SUSPECTS || suspects.contains(&position) {
        return false;
    }
    suspects.push(position);
    suspects.len() > 1
}

/// Ends the wait of the next suspect if the first is settled.
pub(super) fn advance(txn: &mut Txn<'_>, keys: &SubscriptionKeys<'_>, subscription: &mut Subscription) {
    let Some(mut suspects) = subscription.suspects.take() else { return };
    let is_settled = |position: &&MessagePosition| {
        txn.get(&keys.in_flight(**position)).is_none() && txn.get(&keys.returned(**position)).is_none()
    };
    let settled = suspects.iter().take_while(is_settled).count();
    suspects.drain(..settled);
    let Some(&first) = suspects.first() else { return };
    subscription.suspects = Some(suspects);
    if settled > 0 {
        end_wait(txn, keys, subscription, first);
    }
}

/// Ends the wait of all suspects, because the subscription starts to forward. Its queue isolates them again if needed.
pub(super) fn release_all(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &mut Subscription) {
    let keys = SubscriptionKeys::new(&name.subject, &name.name, subscription.incarnation);
    for position in subscription.suspects.take().into_iter().flatten() {
        end_wait(txn, &keys, subscription, position);
    }
}

fn end_wait(
    txn: &mut Txn<'_>,
    keys: &SubscriptionKeys<'_>,
    subscription: &mut Subscription,
    position: MessagePosition,
) {
    if let Some(record) = txn.get(&keys.in_flight(position))
        && let waiting @ InFlight { delivered: Revision(0), until: Some(at), .. } = decoded(&record.value)
    {
        keys.clear_timer(txn, position, at);
        subscription.in_flight -= 1;
        delay(txn, keys, subscription, (position, waiting), Millis(1));
    }
}
