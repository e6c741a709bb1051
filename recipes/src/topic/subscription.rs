//! Durable subscriptions: a cursor in the log of what a subject covers, and what was handed out and not yet settled.
//!
//! A receiver that waits leaves no key: it watches the messages and the keys under `w` (see [`super::subscriber`]), and
//! receives again. So a publish does nothing for subscriptions, whether they match or not, and nobody waits in a line
//! that could keep a place for the dead. Each receive is one entry, so two receivers never get the same delivery.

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

/// Of a topic or pattern: how many subscriptions it has.
const COUNT: u8 = b'n';
/// Deliveries of one subscription that are neither acknowledged nor returned.
pub const IN_FLIGHT_MAX: u64 = 10_000;
/// Subscriptions of one subject.
pub const SUBSCRIPTIONS: usize = 1_000;
/// Shortest and longest visibility, in milliseconds.
pub const VISIBILITY_MS: std::ops::RangeInclusive<u64> = 1_000..=43_200_000;
/// A message that so many subscriptions have given up, one after the other, is handed out no more.
const GIVEN_UP: usize = 16;
/// Publishes among which the newest message is looked for.
const LOOKS: usize = 1_024;
/// Most that `max_deliveries` may ask for.
pub const DELIVERIES: u64 = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Subscription {
    #[n(0)]
    pub settings: Settings,
    /// All up to here was handed out once, or passed over.
    #[n(1)]
    pub cursor: Position,
    /// Handed out or delayed, not yet acknowledged.
    #[n(2)]
    pub in_flight: u64,
    /// Waiting to be handed out again.
    #[n(3)]
    pub returned: u64,
    /// Deliveries, acknowledged ones, and messages given up, since the subscription was made.
    #[n(4)]
    pub delivered: u64,
    #[n(5)]
    pub acked: u64,
    #[n(6)]
    pub dead: u64,
    /// How often a loss was told.
    #[n(7)]
    pub gaps: u64,
    /// Position up to which that was told last.
    #[n(8)]
    pub gap_told: u64,
    #[n(9)]
    pub created: Timestamp,
    /// Losses up to this number were told, or were none of this subscription.
    #[n(10)]
    pub heard: Option<u64>,
    /// When somebody last received, to the minute.
    #[n(11)]
    pub last_read: Option<Timestamp>,
    /// Under which number the deliveries lie, if others lay there before.
    #[n(12)]
    pub(super) life: Option<u64>,
    /// What retention took after it was handed out and before it was settled, to be told: between these positions.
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
    /// So many deliveries, then the message is dead; 0 is any number.
    #[n(2)]
    pub max_deliveries: u64,
    /// Topic that the dead are published to; `None` is [`dead_letter`].
    #[n(3)]
    pub dead_letter: Option<Box<str>>,
    /// Only messages whose key this covers, with wildcards as in subjects.
    #[n(4)]
    pub filter: Option<Box<str>>,
}

/// Who receives the messages of a subscription.
///
/// Not the mode of a [lock](crate::lock::Mode): that says how one claim holds, and has the opposite numbers in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Mode {
    /// Messages are divided among all that receive.
    #[default]
    #[n(0)]
    Shared,
    /// One session receives; when it ends, the next that asks.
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

/// Which subscription.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Name {
    /// A topic, or a pattern over topics.
    #[n(0)]
    pub subject: Box<str>,
    #[n(1)]
    pub name: Box<str>,
}

/// Where a subscription begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Start {
    /// With what is published from now on.
    #[n(0)]
    New,
    /// With the oldest message kept.
    #[n(1)]
    First,
    #[n(2)]
    After(#[n(0)] Position),
    /// With the newest message kept. It lies behind this place, unless one of the last publishes has a newer one.
    #[n(3)]
    Last(#[n(0)] Position),
}

/// A subscription; `None` if there is none.
#[must_use]
pub fn read(view: View<'_>, name: &Name) -> Option<Subscription> {
    name.subscriber().load(view)
}

/// The session that receives from an exclusive subscription, and since which revision.
#[must_use]
pub fn consumer(view: View<'_>, name: &Name) -> Option<(coracle_store::SessionId, Revision, Timestamp)> {
    let mut subscriber = name.subscriber();
    let record = view.get(&subscriber.consumer())?;
    // A key of former rules outlives the mode.
    subscriber.load(view).filter(|it| it.settings.mode == Mode::Exclusive)?;
    Some((record.session?, record.mod_revision, decoded(&record.value)))
}

/// The keys of what a session has in flight of a subscription: one that changes is settled.
#[must_use]
pub fn flights(view: View<'_>, name: &Name, session: coracle_store::SessionId) -> Vec<Key> {
    let mut subscriber = name.subscriber();
    subscriber.load(view);
    let prefix = subscriber.flights();
    view.attached_under(session, prefix.as_bytes()).cloned().collect()
}

/// Names of the subscriptions of a subject, behind `after`, at most `limit`, in order of their bytes.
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
        // What is left of one that is gone is none.
        if view.get(&Subscriber::new(subject, &name, None).record()).is_some() {
            found.push(name);
        }
    }
    found
}

/// How many subscriptions a subject has.
#[must_use]
pub fn count(view: View<'_>, subject: &str) -> u64 {
    let counted = log::number(view, &Topic::new(subject).key(COUNT, &[]));
    // Those of former rules were not counted.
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

/// What a waiting receiver watches beside the messages.
#[must_use]
pub fn wake(name: &Name) -> Selection {
    Selection::Prefix(name.subscriber().wake().as_bytes().to_vec())
}

/// Where the dead go if the settings do not say: a topic beside the one topic, or named after the subscription.
#[must_use]
pub fn dead_letter(name: &Name) -> String {
    let Name { subject, name } = name;
    format!("{}.dead", if subject::is_pattern(subject) { name } else { subject })
}

/// Whether a receive would hand something out, looking at most at so many messages behind `after`, which is the cursor
/// or what an earlier look came to.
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

/// What [`pending`] found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pending {
    pub ready: bool,
    /// Nothing for this subscription is up to here.
    pub upto: Position,
    pub looked: usize,
    /// Nothing more is there now.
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

    /// Whoever names a place is told what was lost behind it; whoever asks for the oldest, the newest, or the new, has
    /// lost nothing.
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

    /// What was handed out is not there any more, and was not settled: to be told, if it is a loss.
    pub(super) fn miss(&mut self, view: View<'_>, subject: &str, topic: &str, place: Position) {
        let topic = Topic::new(topic);
        if topic.log(view).unwrap_or_else(|| topic.born(view)).has_lost(place.seq) {
            let position = if subject::is_pattern(subject) { place.revision.0 } else { place.seq };
            self.missed = losses::together(self.missed, Some((position - 1, position)));
        }
    }

    /// Whether a message is for this subscription. What it gave up itself is not, however often others have given it up
    /// since; and a pattern does not cover what was given up twice, or two of them would keep each other busy for ever.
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

/// Make a subscription, or change its settings; an existing one stays where it is.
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
                // Nobody has it alone any more, and this wakes the others.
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
        // One that had the same name may not be all cleared away, and what clears it must not meet this one.
        subscription.life = Some(txn.revision().0);
    }
    subscriber.store(txn, &subscription);
    recount(txn, &name.subject, others + 1);
    Ok(Outcome::Subscribed(true, subscription))
}

/// Go to another place: what was handed out is forgotten, and its receipts with it.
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

/// Forget a subscription; true if there was one.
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
