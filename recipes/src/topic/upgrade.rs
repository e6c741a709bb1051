//! Converts the subscriptions from below feature level 12, all in one entry.

use coracle_store::Txn;

use super::subscription::{self, Subscription, SubscriptionName};
use super::{RESOURCE_TYPE, dead_letters, forwarding, suspects, unconsumed};
use crate::shared::names;

pub(crate) fn upgrade_subscriptions(txn: &mut Txn<'_>) {
    // The empty name holds the keys that span all topics.
    for subject in names::list(txn.view(), RESOURCE_TYPE, "", Some(""), usize::MAX) {
        for own in subscription::names(txn.view(), &subject, None, usize::MAX) {
            let name = SubscriptionName { subject: subject.as_str().into(), name: own.into() };
            let subscription = subscription::read(txn.view(), &name).expect("it was just listed");
            upgrade(txn, &name, subscription);
        }
    }
}

fn upgrade(txn: &mut Txn<'_>, name: &SubscriptionName, mut subscription: Subscription) {
    // A subscription from below level 11 starts to count its losses.
    unconsumed::record_tallied(txn, name, &subscription);
    let Some(forwarder) = subscription.forwarder.take() else { return };

    unconsumed::leave(txn, name, &subscription);
    subscription.forwarder_roles = Some(txn.view().role_names(&forwarder));
    unconsumed::join(txn, name, &subscription);

    dead_letters::record_choice(txn.view(), &forwarder, name, &mut subscription);
    suspects::release_all(txn, name, &mut subscription);
    forwarding::upgrade(txn, name, &subscription);
    name.keys().store(txn, &subscription);
}
