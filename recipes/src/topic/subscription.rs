//! Durable subscriptions. Each has a cursor into the messages of its subject, and a set of unsettled deliveries.
//!
//! A waiting receiver has no key. It watches the messages and the keys under `w` (see [`super::subscription_keys`]),
//! and then receives again. A publish therefore does no work for subscriptions, and there is no wait queue in which a
//! dead receiver could keep a position. Each receive is one log entry, so two receivers never get the same delivery.

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{
    Cause, Key, Level, Millis, Refusal as StoreRefusal, Revision, Selection, Timestamp, Txn, View,
};
use minicbor::{Decode, Encode};

use super::delivery::Dead;
use super::log::{self, Position, Topic, decoded};
use super::read::{self, Ahead, Reach};
use super::subscriber::{SUBSCRIPTION, Subscriber};
use super::{Outcome, Refusal, losses, lost_keys, subject};
use crate::{bounded, names};

/// The tag of the key that counts the subscriptions of a topic or pattern.
const COUNT: u8 = b'n';
/// Maximum number of unsettled deliveries of one subscription.
pub const IN_FLIGHT_MAX: u64 = 10_000;
/// Maximum number of subscriptions of one subject.
pub const SUBSCRIPTIONS: usize = 1_000;
/// The allowed range of a visibility timeout, in milliseconds.
pub const VISIBILITY_MS: std::ops::RangeInclusive<u64> = 1_000..=43_200_000;
/// A message that this many earlier subscriptions have dead-lettered in sequence is no longer delivered.
const GIVEN_UP: usize = 16;
/// Maximum number of publishes that are scanned to find the newest message.
const LOOKS: usize = 1_024;
/// The maximum value of `max_deliveries`.
pub const DELIVERIES: u64 = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Subscription {
    #[n(0)]
    pub settings: Settings,
    /// Every message up to this position has been delivered once or skipped.
    #[n(1)]
    pub cursor: Position,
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
    pub gap_told: u64,
    #[n(9)]
    pub created: Timestamp,
    /// All losses up to this number have been reported, or did not affect this subscription.
    #[n(10)]
    pub heard: Option<u64>,
    /// When a client last received, with a resolution of one minute.
    #[n(11)]
    pub last_read: Option<Timestamp>,
    /// The incarnation under which the deliveries are stored. It separates them from older keys that await cleanup.
    #[n(12)]
    pub(super) life: Option<u64>,
    /// An unreported gap: the range of messages that retention removed after delivery but before they were settled.
    #[n(13)]
    pub(super) missed: Option<(u64, u64)>,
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
pub struct Name {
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
    After(#[n(0)] Position),
    /// With the newest retained message. It follows this position, unless a recent publish contains a newer one.
    #[n(3)]
    Last(#[n(0)] Position),
}

/// Reads a subscription. Returns `None` if it does not exist.
#[must_use]
pub fn read(view: View<'_>, name: &Name) -> Option<Subscription> {
    name.subscriber().load(view)
}

/// Returns the consumer of an exclusive subscription, with the revision and log time at which it started.
#[must_use]
pub fn consumer(view: View<'_>, name: &Name) -> Option<(coracle_store::SessionId, Revision, Timestamp)> {
    let mut subscriber = name.subscriber();
    let record = view.get(&subscriber.consumer())?;
    // At feature level 1, the key was not deleted when the mode changed.
    subscriber.load(view).filter(|it| it.settings.mode == Mode::Exclusive)?;
    Some((record.session?, record.mod_revision, decoded(&record.value)))
}

/// Returns the keys of a session's in-flight messages from a subscription. A key changes when its message is settled.
#[must_use]
pub fn flights(view: View<'_>, name: &Name, session: coracle_store::SessionId) -> Vec<Key> {
    let mut subscriber = name.subscriber();
    subscriber.load(view);
    let prefix = subscriber.flights();
    view.attached_under(session, prefix.as_bytes()).cloned().collect()
}

/// Lists up to `limit` names of a subject's subscriptions that sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, subject: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    let prefix = Topic::new(subject).part(SUBSCRIPTION);
    let past = |name: &str| Key::after_prefix(&[&prefix[..], &names::closed(name)].concat());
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
        if view.get(&Subscriber::new(subject, &name, None).record()).is_some() {
            found.push(name);
        }
    }
    found
}

/// Returns the number of subscriptions of a subject.
#[must_use]
pub fn count(view: View<'_>, subject: &str) -> u64 {
    let counted = log::number(view, &Topic::new(subject).key(COUNT, &[]));
    // Feature level 1 did not store the count.
    if counted > 0 { counted } else { names(view, subject, None, usize::MAX).len() as u64 }
}

fn recount(txn: &mut Txn<'_>, subject: &str, count: u64) {
    let key = Topic::new(subject).key(COUNT, &[]);
    match count {
        _ if txn.level() < Level::TWO => {}
        0 => drop(txn.delete(&key, Cause::Command)),
        _ => log::put_number(txn, key, count),
    }
}

/// Selects the keys that a waiting receiver watches in addition to the messages.
#[must_use]
pub fn wake(name: &Name) -> Selection {
    Selection::Prefix(name.subscriber().wake().as_bytes().to_vec())
}

/// Returns the default dead-letter topic: the topic's name, or for a pattern the subscription's name, plus `.dead`.
#[must_use]
pub fn dead_letter(name: &Name) -> String {
    let Name { subject, name } = name;
    format!("{}.dead", if subject::is_pattern(subject) { name } else { subject })
}

/// Checks whether a receive would deliver a message, scanning at most `looks` messages after `after`. Pass the
/// subscription's cursor, or the position that an earlier call reached.
#[must_use]
pub fn pending(
    view: View<'_>,
    name: &Name,
    subscription: &Subscription,
    after: Position,
    looks: usize,
) -> Pending {
    if subscription.returned > 0 {
        return Pending { ready: true, upto: after, looked: 0, end: true };
    }
    let reach = Reach { messages: 1, bytes: usize::MAX, looks, whole: false };
    let wanted = |head: &read::Head<'_>| subscription.takes(name, head.key, head.dead.as_ref());
    let Ahead { found, upto, looked, end } = read::matching(view, &name.subject, after, reach, wanted);
    Pending { ready: !found.is_empty(), upto, looked, end }
}

/// The result of [`pending`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pending {
    pub ready: bool,
    /// The position that the scan reached. No earlier message is for this subscription.
    pub upto: Position,
    pub looked: usize,
    /// Whether the scan reached the current end.
    pub end: bool,
}

impl Subscription {
    /// Whether retention has removed unconsumed messages, and the next receive will report that.
    #[must_use]
    pub fn has_unreported_gap(&self, view: View<'_>, name: &Name) -> bool {
        let (filter, heard) = (self.settings.filter.as_deref(), self.heard.unwrap_or_default());
        let ahead = losses::lost(view, &name.subject, filter, self.cursor, heard);
        self.missed.is_some() || ahead.is_some_and(|(_, to)| self.heard.is_some() || to > self.gap_told)
    }

    /// Resets gap tracking for a new start position. With an explicit position, losses after it are reported. With
    /// `First`, `Last` or `New`, earlier losses are not.
    fn hear(&mut self, txn: &Txn<'_>, name: &Name, start: Start) {
        self.missed = None;
        if txn.level() >= Level::TWO {
            let known = matches!(start, Start::After(_));
            (self.heard, self.gap_told) = (Some(if known { 0 } else { losses::heard(txn.view()) }), 0);
        } else {
            let floor = log::floor(txn.view()).0;
            let first = start == Start::First && subject::is_pattern(&name.subject);
            self.gap_told = if first { floor } else { 0 };
        }
    }

    /// Records that a delivered but unsettled message no longer exists. It is reported as a gap if it counts as lost.
    pub(super) fn miss(&mut self, view: View<'_>, subject: &str, topic: &str, place: Position) {
        let topic = Topic::new(topic);
        if topic.log(view).unwrap_or_else(|| topic.born(view)).has_lost(place.seq) {
            let position = if subject::is_pattern(subject) { place.revision.0 } else { place.seq };
            self.missed = losses::together(self.missed, Some((position - 1, position)));
        }
    }

    /// Returns whether this subscription should deliver a message. It never gets a message that it dead-lettered
    /// itself, even after others have done so too. A pattern also skips messages that were dead-lettered twice, because
    /// two such subscriptions would otherwise pass them back and forth forever.
    pub(super) fn takes(&self, name: &Name, key: Option<&str>, dead: Option<&Dead>) -> bool {
        let given_up = dead.is_some_and(|dead| {
            let before = dead.before.as_deref().unwrap_or_default();
            let own = dead.of == *name || before.contains(name);
            own || (!before.is_empty() && subject::is_pattern(&name.subject)) || before.len() >= GIVEN_UP
        });
        let filter = self.settings.filter.as_deref();
        !given_up && filter.is_none_or(|filter| key.is_some_and(|key| subject::covers(filter, key)))
    }
}

/// Creates a subscription, or changes the settings of an existing one without moving its cursor.
pub(super) fn subscribe(
    txn: &mut Txn<'_>,
    name: &Name,
    settings: Settings,
    start: Start,
) -> Result<Outcome, StoreRefusal> {
    check(name)?;
    let Settings { visibility, max_deliveries, dead_letter: dead, filter, .. } = &settings;
    let visible = usize::try_from(visibility.0).unwrap_or(usize::MAX);
    let ms = |bound: &u64| usize::try_from(*bound).unwrap_or(usize::MAX);
    bounded("visibility", visible, ms(VISIBILITY_MS.start()), ms(VISIBILITY_MS.end()))?;
    bounded("max_deliveries", ms(max_deliveries), 0, ms(&DELIVERIES))?;
    let dead = dead.as_deref().map_or_else(|| dead_letter(name), str::to_owned);
    bounded("dead_letter", dead.len(), 1, NAME_BYTES)?;
    if !subject::is_topic(&dead) {
        return Err(Refusal::NoSubject(dead.into()).into());
    }
    if let Some(filter) = filter {
        bounded("filter", filter.len(), 1, NAME_BYTES)?;
        if !subject::is_subject(filter) {
            return Err(Refusal::NoSubject(filter.clone()).into());
        }
    }
    if settings.filter.is_some() && txn.level() >= Level::TWO {
        lost_keys::begin(txn);
    }
    let mut subscriber = name.subscriber();
    if let Some(mut subscription) = subscriber.load(txn.view()) {
        if subscription.settings != settings {
            if txn.level() >= Level::TWO && settings.mode == Mode::Shared {
                // The subscription is no longer exclusive. Deleting the key also wakes the other receivers.
                txn.delete(&subscriber.consumer(), Cause::Command);
            }
            subscription.settings = settings;
            subscriber.store(txn, &subscription);
        }
        return Ok(Outcome::Subscribed(false, subscription));
    }
    let others = count(txn.view(), &name.subject);
    if others >= SUBSCRIPTIONS as u64 {
        return Err(Refusal::TooManySubscriptions(SUBSCRIPTIONS as u64).into());
    }
    txn.make_room(KEY_OVERHEAD + 128 + name.subject.len() + name.name.len())?;
    let mut subscription = Subscription {
        settings,
        cursor: place(txn.view(), name, start),
        in_flight: 0,
        returned: 0,
        delivered: 0,
        acked: 0,
        dead: 0,
        gaps: 0,
        gap_told: 0,
        created: txn.now(),
        heard: None,
        last_read: None,
        life: None,
        missed: None,
    };
    subscription.hear(txn, name, start);
    if txn.level() >= Level::TWO {
        // A deleted subscription of the same name may still await cleanup, which must not touch this one's keys.
        subscription.life = Some(txn.revision().0);
    }
    subscriber.store(txn, &subscription);
    recount(txn, &name.subject, others + 1);
    Ok(Outcome::Subscribed(true, subscription))
}

/// Moves the cursor. All unsettled deliveries are discarded, and their receipts become stale.
pub(super) fn seek(txn: &mut Txn<'_>, name: &Name, start: Start) -> Result<Outcome, StoreRefusal> {
    let mut subscriber = name.subscriber();
    let Some(mut subscription) = subscriber.load(txn.view()) else {
        return Err(Refusal::NoSubscription.into());
    };
    if subscriber.forget(txn) {
        subscription.life = Some(txn.revision().0);
    }
    subscription.cursor = place(txn.view(), name, start);
    subscription.hear(txn, name, start);
    (subscription.in_flight, subscription.returned) = (0, 0);
    subscriber.store(txn, &subscription);
    Ok(Outcome::Subscribed(false, subscription))
}

/// Deletes a subscription. Returns whether it existed.
pub(super) fn unsubscribe(txn: &mut Txn<'_>, name: &Name) -> bool {
    let mut subscriber = name.subscriber();
    if subscriber.load(txn.view()).is_none() {
        return false;
    }
    let others = count(txn.view(), &name.subject) - 1;
    txn.delete(&subscriber.record(), Cause::Command);
    recount(txn, &name.subject, others);
    subscriber.forget(txn);
    txn.delete(&subscriber.consumer(), Cause::Command);
    true
}

pub(super) fn check(name: &Name) -> Result<(), StoreRefusal> {
    bounded("subscription", name.name.len(), 1, NAME_BYTES)?;
    bounded("topic", name.subject.len(), 1, NAME_BYTES)?;
    if !subject::is_subject(&name.subject) {
        return Err(Refusal::NoSubject(name.subject.clone()).into());
    }
    if !subject::is_topic(&name.name) {
        return Err(Refusal::NoSubject(name.name.clone()).into());
    }
    Ok(())
}

fn place(view: View<'_>, name: &Name, start: Start) -> Position {
    match start {
        Start::New => read::newest(view, &name.subject),
        Start::First => read::oldest(view, &name.subject),
        Start::After(place) => place,
        Start::Last(known) => read::before_last(view, &name.subject, None, LOOKS).unwrap_or(known),
    }
}
