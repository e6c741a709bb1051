//! Creates, changes, seeks and deletes [subscriptions](mod@super::subscription).

use std::collections::BTreeSet;

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{Cause, Principal, Purpose, Rejection as StoreRejection, Txn, View};

use super::log::{self, TopicHandle};
use super::position::MessagePosition;
use super::settings::{Mode, Settings, SettingsChange, check_settings};
use super::subscription::{COUNT, MAX_SUBSCRIPTIONS, Start, Subscription, SubscriptionName, count};
use super::{
    Outcome, Rejection, dead_letters, forwarding, interests, lost_keys, owed, read, retired, subject,
    suspects, unconsumed,
};
use crate::losses::{self, Object};
use crate::{check_bounds, queue};

/// Maximum number of publishes that are scanned to find the newest message.
const MAX_SCANNED: usize = 1_024;

/// Creates a subscription, or changes the settings of an existing one without moving its cursor.
pub(super) fn subscribe(
    txn: &mut Txn<'_>,
    principal: &Principal,
    name: &SubscriptionName,
    change: SettingsChange,
    start: Start,
) -> Result<Outcome, StoreRejection> {
    check(name)?;
    let mut keys = name.keys();
    let before = keys.load(txn.view());
    let chooses_dead_letter = change.dead_letter.is_some();
    let names_queue = change.forward_to.is_some();
    let settings = changed_settings(name, before.as_ref(), change);
    check_settings(name, &settings)?;

    let level = txn.level();
    if settings.filter.is_some() && level.numbers_losses() && !level.records_losses_by_interest() {
        lost_keys::enable(txn);
    }

    let mut subscription = match before.clone() {
        Some(subscription) => subscription,
        None => create(txn, name, start)?,
    };
    if subscription.settings.forward_to != settings.forward_to {
        settings.forward_to.iter().try_for_each(|queue| queue::check_forward_target(txn.view(), queue))?;
        if !level.merges_forwarding() {
            redirect_at_level_11(txn, principal, name, &mut subscription, settings.forward_to.is_some());
        }
    }
    if before.is_some() {
        unconsumed::record_tallied(txn, name, &subscription);
    }
    if before.is_some() && subscription.settings != settings {
        prepare_for_settings(txn, name, &mut subscription, &settings);
    }

    subscription.is_dead_letter_denied.take_if(|_| chooses_dead_letter && settings.forward_to.is_none());
    subscription.settings = settings;
    if level.merges_forwarding() {
        let before = before.as_ref().map(|it| &it.settings);
        update_forwarding(txn, principal, name, &mut subscription, before, names_queue);
    }
    interests::register(txn, name, &mut subscription);
    unconsumed::join(txn, name, &subscription);
    if before.as_ref() != Some(&subscription) {
        keys.store(txn, &subscription);
    }

    let needs_review = match &before {
        Some(before) => before.settings.filter != subscription.settings.filter,
        None => count_new(txn, &name.subject) == 1,
    };
    if needs_review {
        retired::review(txn, &name.subject);
    }
    Ok(Outcome::Subscribed { is_new: before.is_none(), subscription })
}

/// Applies a change. A dead-letter topic that was denied is replaced when the forwarding stops, and does not come back
/// as a default.
fn changed_settings(
    name: &SubscriptionName,
    before: Option<&Subscription>,
    change: SettingsChange,
) -> Settings {
    let is_denied =
        change.dead_letter.is_none() && before.is_some_and(|it| it.is_dead_letter_denied.is_some());
    let mut settings = change.apply_to(before.map_or_default(|it| it.settings.clone()));

    let permitted = dead_letters::permitted_setting(name);
    let is_replaced = before.is_some_and(|it| it.settings.dead_letter == permitted);
    if is_denied && (is_replaced || settings.forward_to.is_none()) {
        settings.dead_letter = permitted;
    }
    settings
}

/// Returns a new subscription with the default settings, if there is space for it.
fn create(txn: &mut Txn<'_>, name: &SubscriptionName, start: Start) -> Result<Subscription, StoreRejection> {
    if count(txn.view(), &name.subject) >= MAX_SUBSCRIPTIONS as u64 {
        return Err(Rejection::TooManySubscriptions(MAX_SUBSCRIPTIONS as u64).into());
    }
    txn.check_quota(Purpose::Messaging, KEY_OVERHEAD + 128 + name.subject.len() + name.name.len())?;
    Ok(new_subscription(txn, name, start))
}

/// Counts a subscription that has just been stored. Returns how many its subject now has.
fn count_new(txn: &mut Txn<'_>, subject: &str) -> u64 {
    let stored = log::number(txn.view(), &TopicHandle::new(subject).key(COUNT, &[]));
    // Without a stored count, the subscriptions are listed, and that includes the new one.
    let all = if stored > 0 { stored + 1 } else { count(txn.view(), subject) };
    recount(txn, subject, all);
    all
}

/// Starts, stops or restarts the forwarding of a subscription whose settings were `before`.
fn update_forwarding(
    txn: &mut Txn<'_>,
    principal: &Principal,
    name: &SubscriptionName,
    subscription: &mut Subscription,
    before: Option<&Settings>,
    names_queue: bool,
) {
    let settings = &subscription.settings;
    if settings.forward_to.is_none() {
        subscription.forwarder_roles = None;
        subscription.author_roles = None;
        return forwarding::stop(txn, name);
    }

    let is_redirected = before.is_none_or(|before| before.forward_to != settings.forward_to);
    let has_new_filter = before.is_some_and(|before| before.filter != settings.filter);
    if before.is_none_or(|before| before.dead_letter_topic(name) != settings.dead_letter_topic(name)) {
        dead_letters::record_choice(txn.view(), principal, name, subscription);
    }

    // A change of another setting must not undo a revocation.
    let is_taken_over = names_queue && forwarding::can_take_over(txn.view(), principal, name, subscription);
    if is_redirected || is_taken_over {
        subscription.forwarder_roles = Some(Vec::new());
        subscription.author_roles = None;
        suspects::release_all(txn, name, subscription);
    } else if has_new_filter && txn.level().checks_authors() && subscription.author_roles.is_none() {
        subscription.author_roles.clone_from(&subscription.forwarder_roles);
    }
    if is_redirected || is_taken_over || has_new_filter {
        // Whoever changes the filter decides how much is forwarded too.
        let earlier = subscription.forwarder_roles.take().unwrap_or_default();
        let roles: BTreeSet<_> = earlier.into_iter().chain(txn.view().role_names(principal)).collect();
        subscription.forwarder_roles = Some(roles.into_iter().collect());
        forwarding::start(txn, name, subscription, None);
    }
}

fn redirect_at_level_11(
    txn: &mut Txn<'_>,
    principal: &Principal,
    name: &SubscriptionName,
    subscription: &mut Subscription,
    forwards: bool,
) {
    subscription.forwarder = forwards.then(|| principal.clone());
    if forwards {
        forwarding::start(txn, name, subscription, None);
    } else {
        forwarding::stop(txn, name);
    }
}

/// Updates what depends on the old settings of a subscription, before they are replaced.
fn prepare_for_settings(
    txn: &mut Txn<'_>,
    name: &SubscriptionName,
    subscription: &mut Subscription,
    settings: &Settings,
) {
    let is_shared = txn.level().releases_exclusive_consumer() && settings.mode == Mode::Shared;
    if is_shared || settings.forward_to.is_some() {
        // There is no exclusive consumer any more. Deleting the key also wakes the other receivers.
        txn.delete(&name.keys().consumer(), Cause::Command);
    }

    if txn.level().records_losses_by_interest() && subscription.settings.filter != settings.filter {
        owed::on_filter_change(txn, name, subscription);
        unconsumed::leave(txn, name, subscription);
        subscription.settle_losses(txn.view(), name);
        interests::deregister(txn, name, subscription);
    } else if txn.level().merges_forwarding() && subscription.settings.forward_to != settings.forward_to {
        unconsumed::leave(txn, name, subscription);
    }
}

fn new_subscription(txn: &Txn<'_>, name: &SubscriptionName, start: Start) -> Subscription {
    let mut subscription = Subscription {
        settings: Settings::default(),
        cursor: start_position(txn.view(), name, start),
        in_flight: 0,
        returned: 0,
        delivered: 0,
        acked: 0,
        dead: 0,
        gaps: 0,
        gap_reported_upto: 0,
        created: txn.now(),
        last_loss_seen: None,
        last_read: None,
        incarnation: None,
        missed: None,
        suspects: None,
        has_interest: None,
        forwarder: None,
        forwarder_roles: None,
        is_dead_letter_denied: None,
        is_lapsed: None,
        author_roles: None,
    };

    subscription.reset_gap_tracking(txn, name, start);
    if txn.level().subscription_incarnations() {
        // A deleted subscription of the same name may still await cleanup, which must not touch this one's keys.
        subscription.incarnation = Some(txn.revision().0);
    }
    subscription
}

/// Moves the cursor. All unsettled deliveries are discarded, and their receipts become stale.
pub(super) fn seek(
    txn: &mut Txn<'_>,
    principal: &Principal,
    name: &SubscriptionName,
    start: Start,
) -> Result<Outcome, StoreRejection> {
    let mut keys = name.keys();
    let Some(mut subscription) = keys.load(txn.view()) else {
        return Err(Rejection::NoSubscription.into());
    };

    unconsumed::leave(txn, name, &subscription);
    unconsumed::count_all_failed(txn, &keys);
    if keys.delete_deliveries(txn) {
        subscription.incarnation = Some(txn.revision().0);
    }
    subscription.cursor = start_position(txn.view(), name, start);
    super::upgrade::end_lapse(txn, name, &mut subscription);
    subscription.reset_gap_tracking(txn, name, start);
    subscription.in_flight = 0;
    subscription.returned = 0;
    subscription.suspects = None;
    unconsumed::join(txn, name, &subscription);
    if subscription.settings.forward_to.is_some() {
        forwarding::start(txn, name, &subscription, Some(principal));
    }

    keys.store(txn, &subscription);
    retired::review(txn, &name.subject);
    Ok(Outcome::Subscribed { is_new: false, subscription })
}

/// Deletes a subscription. Returns whether it existed.
pub(super) fn unsubscribe(txn: &mut Txn<'_>, name: &SubscriptionName) -> bool {
    let mut keys = name.keys();
    let Some(mut subscription) = keys.load(txn.view()) else { return false };

    let others = count(txn.view(), &name.subject) - 1;
    txn.delete(&keys.record(), Cause::Command);
    recount(txn, &name.subject, others);
    keys.delete_deliveries(txn);
    txn.delete(&keys.consumer(), Cause::Command);

    interests::deregister(txn, name, &mut subscription);
    unconsumed::leave(txn, name, &subscription);
    losses::remove(txn, &Object::Subscription(name.clone()));
    forwarding::stop(txn, name);
    owed::on_unsubscribed(txn, name);
    super::upgrade::end_lapse(txn, name, &mut subscription);
    retired::review(txn, &name.subject);
    true
}

fn recount(txn: &mut Txn<'_>, subject: &str, count: u64) {
    let key = TopicHandle::new(subject).key(COUNT, &[]);
    match count {
        _ if !txn.level().counts_subscriptions() => {}
        0 => drop(txn.delete(&key, Cause::Command)),
        _ => log::put_number(txn, key, count),
    }
}

fn check(name: &SubscriptionName) -> Result<(), StoreRejection> {
    check_bounds("subscription", name.name.len(), 1, NAME_BYTES)?;
    check_bounds("topic", name.subject.len(), 1, NAME_BYTES)?;
    if !subject::is_subject(&name.subject) {
        return Err(Rejection::NoSubject(name.subject.clone()).into());
    }
    if !subject::is_topic(&name.name) {
        return Err(Rejection::NoSubject(name.name.clone()).into());
    }
    Ok(())
}

fn start_position(view: View<'_>, name: &SubscriptionName, start: Start) -> MessagePosition {
    match start {
        Start::New => read::newest(view, &name.subject),
        Start::First => read::oldest(view, &name.subject),
        Start::After(place) => place,
        Start::Last(known) => read::before_last(view, &name.subject, None, MAX_SCANNED).unwrap_or(known),
    }
}
