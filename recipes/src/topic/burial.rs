//! Publishes the messages that a subscription gives up on to its dead-letter topic.
//!
//! A few are published immediately. The rest are stored under the subscription as pending dead letters, and a timer
//! publishes them in later entries. A message counts as dead from the moment it is given up.

use coracle_store::{Cause, Level, Revision, Txn};
use minicbor::{Decode, Encode};

use super::delivery::Dead;
use super::log::{Position, Topic, decoded, put};
use super::read::{self, Found};
use super::retention::{self, Alarm, Came, Overflow, Retention, soon};
use super::subscriber::{InFlight, Subscriber};
use super::subscription::{Subscription, dead_letter};
use super::{Draft, FAMILY, Message};
use crate::timer;

/// Limits on the dead letters and bytes that one entry publishes. The largest possible message fits.
const LETTERS: usize = 64;
const BYTES: usize = 1_100_000;
/// The limit for one timer is lower, because many timers fire in one entry.
const BYTES_OF_TIMER: usize = 16 * 1024;

/// The remaining budget for publishing dead letters in the current entry.
pub(super) struct Burials {
    letters: usize,
    bytes: usize,
}

/// A message that waits to be published to a dead-letter topic.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Letter {
    #[n(0)]
    topic: Box<str>,
    #[n(1)]
    deliveries: u64,
    #[n(2)]
    reason: Box<str>,
    /// The dead-letter topic.
    #[n(3)]
    to: Box<str>,
}

impl Burials {
    pub fn of_entry() -> Self {
        Self { letters: LETTERS, bytes: BYTES }
    }

    pub fn of_timer() -> Self {
        Self { letters: 1, bytes: BYTES_OF_TIMER }
    }

    fn admits(&mut self, bytes: usize) -> bool {
        if self.letters == 0 || bytes > self.bytes {
            return false;
        }
        (self.letters, self.bytes) = (self.letters - 1, self.bytes - bytes);
        true
    }
}

/// Dead-letters a message, either now or, if the budget is used up, in a later entry.
pub(super) fn bury(
    txn: &mut Txn<'_>,
    burials: &mut Burials,
    subscriber: &Subscriber<'_>,
    subscription: &mut Subscription,
    (place, delivery, reason): (Position, &InFlight, &str),
) {
    subscription.dead += 1;
    let Some(bytes) = bytes(txn, &delivery.topic, place) else {
        if txn.level() >= Level::TWO {
            subscription.miss(txn.view(), subscriber.subject, &delivery.topic, place);
        }
        return;
    };
    let to = subscription.settings.dead_letter.clone();
    let to = to.unwrap_or_else(|| dead_letter(&subscriber.owned()).into());
    let InFlight { topic, deliveries, .. } = delivery;
    let letter = Letter { topic: topic.clone(), deliveries: *deliveries, reason: reason.into(), to };
    if txn.level() < Level::TWO || burials.admits(bytes) {
        return publish(txn, subscriber, place, letter);
    }
    put(txn, subscriber.letter(place), &letter);
    wait(txn, subscriber);
}

/// Publishes the next batch of a subscription's pending dead letters.
pub(super) fn due(txn: &mut Txn<'_>, subscriber: &Subscriber<'_>) {
    let mut burials = Burials::of_entry();
    while let Some((place, letter, since)) = first(txn, subscriber) {
        let bytes = bytes(txn, &letter.topic, place);
        if !burials.admits(bytes.unwrap_or_default()) {
            return wait(txn, subscriber);
        }
        txn.delete(&subscriber.letter(place), Cause::Command);
        if bytes.is_some() {
            publish(txn, subscriber, place, letter);
        } else {
            miss(txn, subscriber, (place, &letter.topic, since));
        }
    }
}

/// Returns the first pending dead letter and the revision at which it was written.
fn first(txn: &Txn<'_>, subscriber: &Subscriber<'_>) -> Option<(Position, Letter, Revision)> {
    let (key, record) = txn.view().under(subscriber.letters()).next()?;
    Some((Position::of(key), decoded(&record.value), record.mod_revision))
}

/// Records that a pending dead letter's message was removed first. The subscription reports a gap, unless it has since
/// been replaced by another with the same name.
fn miss(txn: &mut Txn<'_>, subscriber: &Subscriber<'_>, (place, topic, since): (Position, &str, Revision)) {
    let record = txn.get(&subscriber.record()).filter(|record| record.create_revision <= since);
    let Some(mut subscription) = record.map(|record| decoded::<Subscription>(&record.value)) else { return };
    subscription.miss(txn.view(), subscriber.subject, topic, place);
    subscriber.store(txn, &subscription);
}

fn wait(txn: &mut Txn<'_>, subscriber: &Subscriber<'_>) {
    let alarm = Alarm::Bury(subscriber.subject.into(), subscriber.name.into());
    timer::set(txn, soon(txn), FAMILY, &alarm.encode());
}

/// Returns the stored size of a message, or `None` if retention has removed it.
fn bytes(txn: &Txn<'_>, topic: &str, place: Position) -> Option<usize> {
    Topic::new(topic).message(txn.view(), place.seq).map(|record| record.value.len())
}

/// Publishes a dead letter. This is never rejected, because that would lose the user's data.
fn publish(txn: &mut Txn<'_>, subscriber: &Subscriber<'_>, place: Position, letter: Letter) {
    let Letter { topic, deliveries, reason, to } = letter;
    let Some(Found { message, content_type, .. }) = read::message(txn.view(), &topic, place.seq) else {
        return;
    };
    let Message { key, headers, body, dead: before, .. } = message;
    let new_rules = txn.level() >= Level::TWO;
    let before = before.filter(|_| new_rules).map(|dead| {
        let mut names = dead.before.unwrap_or_default();
        names.push(dead.of);
        names
    });
    let dead = Dead { of: subscriber.owned(), topic, seq: place.seq, deliveries, reason, before };
    let draft = Draft { key, ttl: None, headers, content_type, body, dead: Some(dead) };
    let topic = Topic::new(&to);
    let mut log = topic.open(txn);
    let bounds = topic.retention(txn.view()).unwrap_or_default();
    // A message larger than `max_bytes` is kept until the next one is published.
    let max_bytes = bounds.max_bytes.map(|most| if new_rules { most.max(draft.size()) } else { most });
    let retention = Retention { max_bytes, overflow: Overflow::DropOldest, ..bounds };
    let came = Came::of(std::slice::from_ref(&draft));
    topic.append(txn, &mut log, vec![draft]);
    let kept = retention::enforce(txn, &topic, &mut log, &retention, &came);
    debug_assert!(kept.is_ok(), "`DropOldest` never rejects a publish");
    topic.settle(txn, log);
}
