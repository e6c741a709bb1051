//! Suspends the subscriptions whose authors' roles no longer allow the forwarding. Requires feature level 13.
//!
//! Such a subscription keeps its cursor, so its messages stay [owed](crate::topic::owed). It leaves its queue's feed, so
//! that it holds back no other subscription.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `D` subject, name | empty | A turn has found that the subscription is denied |

use coracle_store::auth::{RequiredPermission, Verb};
use coracle_store::{Cause, Principal, Txn, View};

use super::{key, subscriptions_in};
use crate::shared::timer;
use crate::topic::log::put_marker;
use crate::topic::subscription::{self, Subscription, SubscriptionName};
use crate::topic::timers::{TopicTimer, next_entry_time};
use crate::{auth, queue, topic};

const DENIED: u8 = b'D';
/// Maximum number of subscriptions that one entry examines after a role has changed.
const MAX_EXAMINED: usize = 128;

/// Returns whether a subscription's roles may no longer read its topics, or write its queue.
pub(super) fn is_denied(view: View<'_>, name: &SubscriptionName, subscription: &Subscription) -> bool {
    let roles =
        subscription.author_roles.as_deref().or(subscription.forwarder_roles.as_deref()).unwrap_or_default();
    view.level().checks_authors()
        && !roles.is_empty()
        && !view.roles_allow(roles, &required(name, subscription))
}

/// Returns whether a denied subscription can continue with the roles of a principal that declares it again.
pub(in crate::topic) fn can_take_over(
    view: View<'_>,
    principal: &Principal,
    name: &SubscriptionName,
    subscription: &Subscription,
) -> bool {
    is_denied(view, name, subscription)
        && required(name, subscription).iter().all(|permission| view.is_allowed(principal, permission))
}

fn required(name: &SubscriptionName, subscription: &Subscription) -> [RequiredPermission; 2] {
    let target = subscription.settings.forward_to.as_deref().unwrap_or_default();
    [
        Verb::Read.on(auth::object(topic::RESOURCE_TYPE, &name.subject)),
        Verb::Write.on(auth::object(queue::RESOURCE_TYPE, target)),
    ]
}

pub(super) fn suspend(txn: &mut Txn<'_>, name: &SubscriptionName) {
    put_marker(txn, key(DENIED, name));
}

pub(super) fn is_suspended(view: View<'_>, name: &SubscriptionName) -> bool {
    view.get(&key(DENIED, name)).is_some()
}

pub(super) fn forget(txn: &mut Txn<'_>, name: &SubscriptionName) {
    txn.delete(&key(DENIED, name), Cause::Command);
}

/// Schedules [`resume_denied`] if any subscription is suspended.
pub(crate) fn on_roles_changed(txn: &mut Txn<'_>) {
    if subscriptions_in(txn.view(), DENIED, None).next().is_some() {
        schedule(txn, None);
    }
}

/// Resumes those of one batch of suspended subscriptions that have regained access, and continues with a timer.
pub(in crate::topic) fn resume_denied(txn: &mut Txn<'_>, after: Option<&SubscriptionName>) {
    let mut names: Vec<_> = subscriptions_in(txn.view(), DENIED, after).take(MAX_EXAMINED).collect();
    for name in &names {
        let subscription = subscription::read(txn.view(), name).expect("a suspended subscription exists");
        if !is_denied(txn.view(), name, &subscription) {
            super::start(txn, name, &subscription, None);
        }
    }

    if names.len() == MAX_EXAMINED {
        schedule(txn, names.pop());
    }
}

fn schedule(txn: &mut Txn<'_>, after: Option<SubscriptionName>) {
    timer::set(txn, next_entry_time(txn), topic::RESOURCE_TYPE, &TopicTimer::ResumeDenied(after).encode());
}
