//! Converts the subscriptions from lower feature levels.
//!
//! A subscription that is losing messages when level 13 begins, and has been idle for the default age of a topic, is *lapsed*.
//! It was probably abandoned, and its backlog would fill the quota because of the upgrade. So until its next receive, its
//! topics behave as at level 12: the default limits remove its messages, and none gives way.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `K` subject, name | empty | Each lapsed subscription |

use coracle_store::{Cause, FeatureLevel, Key, Txn, View};

use super::limits::DEFAULT_MAX_AGE;
use super::log::{global_key, put_marker};
use super::subscription::{self, Subscription, SubscriptionName};
use super::timers::{TopicTimer, next_entry_time};
use super::{RESOURCE_TYPE, dead_letters, forwarding, retired, subject_index, suspects, unconsumed};
use crate::shared::{names, timer};

const LAPSED: u8 = b'K';
/// Maximum number of subscriptions and subjects that one entry examines for [`find_lapsed`].
const MAX_EXAMINED: usize = 64;

/// See [`coracle_store::Program::upgrade`].
pub(crate) fn upgrade(txn: &mut Txn<'_>, before: FeatureLevel) {
    if txn.level().merges_forwarding() && !before.merges_forwarding() {
        convert_all_to_level_12(txn);
    }
    if txn.level().keeps_owed_messages() && !before.keeps_owed_messages() {
        find_lapsed(txn, None);
    }
}

/// Marks the lapsed subscriptions in one batch after `after`, and continues with a timer. Finally reviews all topics.
pub(super) fn find_lapsed(txn: &mut Txn<'_>, after: Option<SubscriptionName>) {
    // The empty subject holds the keys that span all topics.
    let mut name = after.unwrap_or_else(|| SubscriptionName { subject: "".into(), name: "".into() });

    for _ in 0..MAX_EXAMINED {
        let Some(next) = next_name(txn.view(), name) else { return retired::review(txn, ">") };
        name = next;

        let mut keys = name.keys();
        if let Some(subscription) = keys.load(txn.view())
            && subscription.last_read.unwrap_or(subscription.created).after(DEFAULT_MAX_AGE) <= txn.now()
            && subscription.has_unreported_gap(txn.view(), &name)
        {
            put_marker(txn, lapsed_key(&name));
            keys.store(txn, &Subscription { is_lapsed: Some(true), ..subscription });
        }
    }

    timer::set(txn, next_entry_time(txn), RESOURCE_TYPE, &TopicTimer::FindLapsed(name).encode());
}

/// Returns whether a lapsed subscription matches a topic, whatever its filter.
pub(super) fn has_lapsed(view: View<'_>, topic: &str) -> bool {
    !subject_index::covering(view, &global_key(LAPSED, &[]), topic).is_empty()
}

/// Ends the lapse of a subscription that is being used or deleted, if it has one.
pub(super) fn end_lapse(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &mut Subscription) {
    if subscription.is_lapsed.take().is_some() {
        txn.delete(&lapsed_key(name), Cause::Command);
        let review = TopicTimer::Review { subject: name.subject.clone(), after: "".into() };
        timer::set(txn, next_entry_time(txn), RESOURCE_TYPE, &review.encode());
    }
}

fn lapsed_key(name: &SubscriptionName) -> Key {
    global_key(LAPSED, &[&*name.subject, &*name.name].map(names::encode).concat())
}

/// Returns the next subscription of the same subject, or else the next subject with an empty name.
fn next_name(
    view: View<'_>,
    SubscriptionName { subject, name }: SubscriptionName,
) -> Option<SubscriptionName> {
    if let Some(next) = subscription::names(view, &subject, Some(&name), 1).pop() {
        return Some(SubscriptionName { subject, name: next.into() });
    }
    let subject = names::list(view, RESOURCE_TYPE, "", Some(&subject), 1).pop()?;
    Some(SubscriptionName { subject: subject.into(), name: "".into() })
}

/// Level 12 did this in one entry, so a replay must too.
fn convert_all_to_level_12(txn: &mut Txn<'_>) {
    // The empty name holds the keys that span all topics.
    for subject in names::list(txn.view(), RESOURCE_TYPE, "", Some(""), usize::MAX) {
        for own in subscription::names(txn.view(), &subject, None, usize::MAX) {
            let name = SubscriptionName { subject: subject.as_str().into(), name: own.into() };
            let subscription = subscription::read(txn.view(), &name).expect("it was just listed");
            convert_to_level_12(txn, &name, subscription);
        }
    }
}

fn convert_to_level_12(txn: &mut Txn<'_>, name: &SubscriptionName, mut subscription: Subscription) {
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
