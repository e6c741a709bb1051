//! Durable subscriptions. Each has a cursor into the messages of its subject, and a set of unsettled deliveries.
//!
//! A waiting receiver has no key. It watches the messages and the keys under `w` (see [`super::subscription_keys`]),
//! and then receives again. A publish therefore does no work for subscriptions, and there is no wait queue in which a
//! dead receiver could keep a position. Each receive is one log entry, so two receivers never get the same delivery.

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{
    Cause, Key, Millis, Purpose, Rejection as StoreRejection, Revision, Selection, Timestamp, Txn, View,
};
use minicbor::{Decode, Encode};

use super::delivery::DeadLetterInfo;
use super::log::{self, TopicHandle, decoded};
use super::position::MessagePosition;
use super::read::{self, ScanLimits, TopicScan};
use super::subscription_keys::{SUBSCRIPTION, SubscriptionKeys};
use super::{Outcome, Rejection, losses, lost_keys, subject};
use crate::check_bounds;
use crate::shared::names;

/// The tag of the key that counts the subscriptions of a topic or pattern.
const COUNT: u8 = b'n';
/// Maximum number of unsettled deliveries of one subscription.
pub const MAX_IN_FLIGHT: u64 = 10_000;
/// Maximum number of subscriptions of one subject.
pub const MAX_SUBSCRIPTIONS: usize = 1_000;
/// The allowed range of a visibility timeout, in milliseconds.
pub const VISIBILITY_MS: std::ops::RangeInclusive<u64> = 1_000..=43_200_000;
/// A message that this many earlier subscriptions have dead-lettered in sequence is no longer delivered.
const MAX_DEAD_LETTER_HOPS: usize = 16;
/// Maximum number of publishes that are scanned to find the newest message.
const MAX_SCANNED: usize = 1_024;
/// The maximum value of `max_deliveries`.
pub const MAX_DELIVERIES: u64 = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Subscription {
    #[n(0)]
    pub settings: Settings,
    /// Every message up to this position has been delivered once or skipped.
    #[n(1)]
    pub cursor: MessagePosition,
    /// The number of messages that are delivered or delayed, and not yet acknowledged.
    #[n(2)]
    pub in_flight: u64,
    /// The number of messages that wait to be delivered again.
    #[n(3)]
    pub returned: u64,
    /// This, `acked` and `dead` are totals since the subscription was created.
    #[n(4)]
    pub delivered: u64,
    #[n(5)]
    pub acked: u64,
    #[n(6)]
    pub dead: u64,
    /// The number of gaps that have been reported.
    #[n(7)]
    pub gaps: u64,
    /// The end of the last reported gap.
    #[n(8)]
    pub gap_reported_upto: u64,
    #[n(9)]
    pub created: Timestamp,
    /// All losses up to this number have been reported, or did not affect this subscription.
    #[n(10)]
    pub last_loss_seen: Option<u64>,
    /// When a client last received, with a resolution of one minute.
    #[n(11)]
    pub last_read: Option<Timestamp>,
    /// The incarnation under which the deliveries are stored. It separates them from older keys that await cleanup.
    #[n(12)]
    pub(super) incarnation: Option<u64>,
    /// An unreported gap: the range of messages that retention removed after delivery but before they were settled.
    #[n(13)]
    pub(super) missed: Option<(u64, u64)>,
    /// The messages that get their last delivery in turn, the current one first. Never an empty list.
    #[n(14)]
    pub(super) suspects: Option<Vec<MessagePosition>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Settings {
    #[n(0)]
    pub mode: Mode,
    /// How long a delivery may stay unacknowledged.
    #[n(1)]
    pub visibility: Millis,
    /// The number of deliveries after which a message is dead-lettered. 0 means unlimited.
    #[n(2)]
    pub max_deliveries: u64,
    /// The dead-letter topic. `None` means the default, [`dead_letter`].
    #[n(3)]
    pub dead_letter: Option<Box<str>>,
    /// If set, only messages whose key matches are delivered. Wildcards work as in subjects.
    #[n(4)]
    pub filter: Option<Box<str>>,
}

/// Whether several clients or only one receive from a subscription.
///
/// This differs from the mode of a [lock](crate::lock::Mode), which describes one claim and has the opposite numbers in
/// the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Mode {
    /// Messages are distributed among all receivers.
    #[default]
    #[n(0)]
    Shared,
    /// Only one session receives. When it ends, the next session to receive takes over.
    #[n(1)]
    Exclusive,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            mode: Mode::Shared,
            visibility: Millis(30_000),
            max_deliveries: 5,
            dead_letter: None,
            filter: None,
        }
    }
}

/// Identifies a subscription.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SubscriptionName {
    /// A topic, or a pattern over topics.
    #[n(0)]
    pub subject: Box<str>,
    #[n(1)]
    pub name: Box<str>,
}

/// Where a subscription starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Start {
    /// With the messages that are published from now on.
    #[n(0)]
    New,
    /// With the oldest retained message.
    #[n(1)]
    First,
    #[n(2)]
    After(#[n(0)] MessagePosition),
    /// With the newest retained message. It follows this position, unless a recent publish contains a newer one.
    #[n(3)]
    Last(#[n(0)] MessagePosition),
}

/// Reads a subscription. Returns `None` if it does not exist.
#[must_use]
pub fn read(view: View<'_>, name: &SubscriptionName) -> Option<Subscription> {
    name.keys().load(view)
}

/// Returns the consumer of an exclusive subscription, with the revision and log time at which it started.
#[must_use]
pub fn consumer(
    view: View<'_>,
    name: &SubscriptionName,
) -> Option<(coracle_store::SessionId, Revision, Timestamp)> {
    let mut keys = name.keys();
    let record = view.get(&keys.consumer())?;
    // At feature level 1, the key was not deleted when the mode changed.
    keys.load(view).filter(|it| it.settings.mode == Mode::Exclusive)?;
    Some((record.session()?, record.mod_revision, decoded(&record.value)))
}

/// Returns the keys of a session's in-flight messages from a subscription. A key changes when its message is settled.
#[must_use]
pub fn in_flight_keys(
    view: View<'_>,
    name: &SubscriptionName,
    session: coracle_store::SessionId,
) -> Vec<Key> {
    let mut keys = name.keys();
    keys.load(view);
    let prefix = keys.all_in_flight();
    view.attached_under(session, prefix.as_bytes()).cloned().collect()
}

/// Lists up to `limit` names of a subject's subscriptions that sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, subject: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    let prefix = TopicHandle::new(subject).part(SUBSCRIPTION);
    let past = |name: &str| Key::after_prefix(&[&prefix[..], &names::encode(name)].concat());
    let mut from = after.and_then(past).or_else(|| Key::from_bytes(&prefix));
    let mut found = Vec::new();
    while found.len() < limit
        && let Some(start) = from.take()
    {
        let next = view.seek(&start).next();
        let Some(rest) = next.and_then(|(key, _)| key.as_bytes().strip_prefix(&prefix[..])) else { break };
        let Some((name, _)) = names::split(rest) else { break };
        from = past(&name);
        // Skip the leftover keys of a deleted subscription.
        if view.get(&SubscriptionKeys::new(subject, &name, None).record()).is_some() {
            found.push(name);
        }
    }
    found
}

/// Returns the number of subscriptions of a subject.
#[must_use]
pub fn count(view: View<'_>, subject: &str) -> u64 {
    let counted = log::number(view, &TopicHandle::new(subject).key(COUNT, &[]));
    // Feature level 1 did not store the count.
    if counted > 0 { counted } else { names(view, subject, None, usize::MAX).len() as u64 }
}

fn recount(txn: &mut Txn<'_>, subject: &str, count: u64) {
    let key = TopicHandle::new(subject).key(COUNT, &[]);
    match count {
        _ if !txn.level().counts_subscriptions() => {}
        0 => drop(txn.delete(&key, Cause::Command)),
        _ => log::put_number(txn, key, count),
    }
}

/// Selects the keys that a waiting receiver watches in addition to the messages.
#[must_use]
pub fn wake_selection(name: &SubscriptionName) -> Selection {
    Selection::Prefix(name.keys().wake_prefix().as_bytes().to_vec())
}

/// Returns the default dead-letter topic: the topic's name, or for a pattern the subscription's name, plus `.dead`.
#[must_use]
pub fn dead_letter(name: &SubscriptionName) -> String {
    let SubscriptionName { subject, name } = name;
    format!("{}.dead", if subject::is_pattern(subject) { name } else { subject })
}

/// Checks whether a receive would deliver a message, scanning at most `looks` messages after `after`. Pass the
/// subscription's cursor, or the position that an earlier call reached.
#[must_use]
pub fn pending(
    view: View<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
    after: MessagePosition,
    scan_limit: usize,
) -> PendingScan {
    if subscription.returned > 0 {
        return PendingScan { ready: true, upto: after, scanned: 0, end: true };
    }
    let limits = ScanLimits { messages: 1, bytes: usize::MAX, scanned: scan_limit, whole_revisions: false };
    let TopicScan { found, upto, scanned, end } =
        super::skip::matching(view, name, subscription, after, limits);
    PendingScan { ready: !found.is_empty(), upto, scanned, end }
}

/// The result of [`pending`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingScan {
    pub ready: bool,
    /// The position that the scan reached. No earlier message is for this subscription.
    pub upto: MessagePosition,
    pub scanned: usize,
    /// Whether the scan reached the current end.
    pub end: bool,
}

impl Subscription {
    /// Whether retention has removed unconsumed messages, and the next receive will report that.
    #[must_use]
    pub fn has_unreported_gap(&self, view: View<'_>, name: &SubscriptionName) -> bool {
        let filter = self.settings.filter.as_deref();
        let last_loss_seen = self.last_loss_seen.unwrap_or_default();
        let ahead = losses::find_gap(view, &name.subject, filter, self.cursor, last_loss_seen);
        self.missed.is_some()
            || ahead.is_some_and(|(_, to)| self.last_loss_seen.is_some() || to > self.gap_reported_upto)
    }

    /// Resets gap tracking for a new start position. With an explicit position, losses after it are reported. With
    /// `First`, `Last` or `New`, earlier losses are not.
    fn reset_gap_tracking(&mut self, txn: &Txn<'_>, name: &SubscriptionName, start: Start) {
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
        let topic = TopicHandle::new(topic);
        if topic.log(view).unwrap_or_else(|| topic.initial_state(view)).has_lost(place.seq) {
            let position = if subject::is_pattern(subject) { place.revision.0 } else { place.seq };
            self.missed = losses::merge_gaps(self.missed, Some((position - 1, position)));
        }
    }

    /// Returns whether this subscription should deliver a message. It never gets a message that it dead-lettered
    /// itself, even after others have done so too. A pattern also skips messages that were dead-lettered twice, because
    /// two such subscriptions would otherwise pass them back and forth forever.
    pub(super) fn accepts(
        &self,
        name: &SubscriptionName,
        key: Option<&str>,
        dead: Option<&DeadLetterInfo>,
    ) -> bool {
        let given_up = dead.is_some_and(|dead| {
            let before = dead.earlier_subscriptions.as_deref().unwrap_or_default();
            let own = dead.subscription == *name || before.contains(name);
            own || (!before.is_empty() && subject::is_pattern(&name.subject))
                || before.len() >= MAX_DEAD_LETTER_HOPS
        });
        let filter = self.settings.filter.as_deref();
        !given_up && filter.is_none_or(|filter| key.is_some_and(|key| subject::covers(filter, key)))
    }
}

/// Creates a subscription, or changes the settings of an existing one without moving its cursor.
pub(super) fn subscribe(
    txn: &mut Txn<'_>,
    name: &SubscriptionName,
    settings: Settings,
    start: Start,
) -> Result<Outcome, StoreRejection> {
    check(name)?;
    check_settings(name, &settings)?;

    if settings.filter.is_some() && txn.level().numbers_losses() {
        lost_keys::enable(txn);
    }

    let mut keys = name.keys();
    if let Some(mut subscription) = keys.load(txn.view()) {
        if subscription.settings != settings {
            if txn.level().releases_exclusive_consumer() && settings.mode == Mode::Shared {
                // The subscription is no longer exclusive. Deleting the key also wakes the other receivers.
                txn.delete(&keys.consumer(), Cause::Command);
            }
            subscription.settings = settings;
            keys.store(txn, &subscription);
        }
        return Ok(Outcome::Subscribed { is_new: false, subscription });
    }

    let others = count(txn.view(), &name.subject);
    if others >= MAX_SUBSCRIPTIONS as u64 {
        return Err(Rejection::TooManySubscriptions(MAX_SUBSCRIPTIONS as u64).into());
    }
    txn.check_quota(Purpose::Messaging, KEY_OVERHEAD + 128 + name.subject.len() + name.name.len())?;

    let subscription = new_subscription(txn, name, settings, start);
    keys.store(txn, &subscription);
    recount(txn, &name.subject, others + 1);
    Ok(Outcome::Subscribed { is_new: true, subscription })
}

fn check_settings(name: &SubscriptionName, settings: &Settings) -> Result<(), StoreRejection> {
    let Settings { visibility, max_deliveries, dead_letter: dead, filter, .. } = settings;
    let visible = usize::try_from(visibility.0).unwrap_or(usize::MAX);
    let ms = |bound: &u64| usize::try_from(*bound).unwrap_or(usize::MAX);
    check_bounds("visibility", visible, ms(VISIBILITY_MS.start()), ms(VISIBILITY_MS.end()))?;
    check_bounds("max_deliveries", ms(max_deliveries), 0, ms(&MAX_DELIVERIES))?;

    let dead = dead.as_deref().map_or_else(|| dead_letter(name), str::to_owned);
    check_bounds("dead_letter", dead.len(), 1, NAME_BYTES)?;
    if !subject::is_topic(&dead) {
        return Err(Rejection::NoSubject(dead.into()).into());
    }

    if let Some(filter) = filter {
        check_bounds("filter", filter.len(), 1, NAME_BYTES)?;
        if !subject::is_subject(filter) {
            return Err(Rejection::NoSubject(filter.clone()).into());
        }
    }
    Ok(())
}

fn new_subscription(
    txn: &Txn<'_>,
    name: &SubscriptionName,
    settings: Settings,
    start: Start,
) -> Subscription {
    let mut subscription = Subscription {
        settings,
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
    name: &SubscriptionName,
    start: Start,
) -> Result<Outcome, StoreRejection> {
    let mut keys = name.keys();
    let Some(mut subscription) = keys.load(txn.view()) else {
        return Err(Rejection::NoSubscription.into());
    };

    if keys.delete_deliveries(txn) {
        subscription.incarnation = Some(txn.revision().0);
    }
    subscription.cursor = start_position(txn.view(), name, start);
    subscription.reset_gap_tracking(txn, name, start);
    subscription.in_flight = 0;
    subscription.returned = 0;
    subscription.suspects = None;

    keys.store(txn, &subscription);
    Ok(Outcome::Subscribed { is_new: false, subscription })
}

/// Deletes a subscription. Returns whether it existed.
pub(super) fn unsubscribe(txn: &mut Txn<'_>, name: &SubscriptionName) -> bool {
    let mut keys = name.keys();
    if keys.load(txn.view()).is_none() {
        return false;
    }
    let others = count(txn.view(), &name.subject) - 1;
    txn.delete(&keys.record(), Cause::Command);
    recount(txn, &name.subject, others);
    keys.delete_deliveries(txn);
    txn.delete(&keys.consumer(), Cause::Command);
    true
}

pub(super) fn check(name: &SubscriptionName) -> Result<(), StoreRejection> {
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
