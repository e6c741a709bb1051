//! The key layout of one subscription. Its keys start with the subject, `u` and the subscription's name.
//!
//! | Key after that prefix | Value | Notes |
//! |---|---|---|
//! | `s` | [`Subscription`] | Settings, cursor and counts |
//! | `f` position | [`InFlight`] | Delivered or delayed. Attached to the receiver's session, if it has one |
//! | `wr` position | [`Returned`] | Requeued. Delivered again before any new message |
//! | `wx` | | The consumer of an exclusive subscription. Attached to its session |
//! | `l` position | | A pending dead letter. See [`super::dead_letters`] |
//!
//! Seeking or unsubscribing deletes all deliveries. If there are many, the subscription starts a new *incarnation*, and
//! timers delete the old keys. The deliveries of a numbered incarnation are under `g` and `wg`, followed by the
//! incarnation and the position.

use coracle_store::{Cause, Key, Level, Revision, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use super::FAMILY;
use super::log::{Position, Topic, decoded, put};
use super::retention::{Alarm, soon};
use super::subscription::{Name, Subscription};
use crate::{names, timer};

pub(super) const SUBSCRIPTION: u8 = b'u';
const RECORD: u8 = b's';
const IN_FLIGHT: u8 = b'f';
const LETTER: u8 = b'l';
/// Replaces the usual tag in the delivery keys of a numbered incarnation.
const OF_LIFE: u8 = b'g';
/// The tag of the keys that waiting receivers watch.
const WAKE: u8 = b'w';
const RETURNED: u8 = b'r';
const CONSUMER: u8 = b'x';
/// Maximum number of deliveries that one entry deletes.
const FORGOTTEN: usize = 256;

/// A delivery that is unsettled, or a message that waits for its delay to end.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct InFlight {
    #[n(0)]
    pub topic: Box<str>,
    /// The number of deliveries, including this one.
    #[n(1)]
    pub deliveries: u64,
    /// The revision of the entry that delivered it, or 0 while it is delayed. With the position, this forms the
    /// receipt.
    #[n(2)]
    pub delivered: Revision,
    /// When the visibility timeout or delay ends. `None` means when the session ends.
    #[n(3)]
    pub until: Option<Timestamp>,
}

/// A message that was requeued.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Returned {
    #[n(0)]
    pub topic: Box<str>,
    /// The number of deliveries so far.
    #[n(1)]
    pub deliveries: u64,
}

/// Builds the keys of one subscription, and loads and stores its record.
pub(super) struct Subscriber<'n> {
    pub subject: &'n str,
    pub name: &'n str,
    prefix: Vec<u8>,
    life: Option<u64>,
}

impl Name {
    pub(super) fn subscriber(&self) -> Subscriber<'_> {
        Subscriber::new(&self.subject, &self.name, None)
    }
}

impl<'n> Subscriber<'n> {
    pub fn new(subject: &'n str, name: &'n str, life: Option<u64>) -> Self {
        let key = Topic::new(subject).key(SUBSCRIPTION, &names::closed(name));
        Self { subject, name, prefix: key.as_bytes().to_vec(), life }
    }

    pub fn owned(&self) -> Name {
        Name { subject: self.subject.into(), name: self.name.into() }
    }

    /// Reads the subscription's record. From then on, delivery keys are built for its current incarnation.
    pub fn load(&mut self, view: View<'_>) -> Option<Subscription> {
        let record = view.get(&self.record())?;
        let subscription: Subscription = decoded(&record.value);
        self.life = subscription.life;
        Some(subscription)
    }

    pub fn store(&self, txn: &mut Txn<'_>, subscription: &Subscription) {
        put(txn, self.record(), subscription);
    }

    pub fn in_flight(&self, place: Position) -> Key {
        self.of_life(&[IN_FLIGHT], &[], &place.bytes())
    }

    pub fn returned(&self, place: Position) -> Key {
        self.of_life(&[RETURNED], &[WAKE], &place.bytes())
    }

    pub fn record(&self) -> Key {
        self.key(&[RECORD], &[])
    }

    /// Returns the prefix of the keys that waiting receivers watch.
    pub fn wake(&self) -> Key {
        self.key(&[WAKE], &[])
    }

    /// Returns the prefix of all in-flight deliveries.
    pub fn flights(&self) -> Key {
        self.of_life(&[IN_FLIGHT], &[], &[])
    }

    pub fn consumer(&self) -> Key {
        self.key(&[WAKE, CONSUMER], &[])
    }

    pub fn letter(&self, place: Position) -> Key {
        self.key(&[LETTER], &place.bytes())
    }

    /// Returns the prefix of all pending dead letters.
    pub fn letters(&self) -> Key {
        self.key(&[LETTER], &[])
    }

    /// Returns the first requeued message.
    pub fn first_returned(&self, view: View<'_>) -> Option<(Position, Returned)> {
        let (key, record) = view.under(self.of_life(&[RETURNED], &[WAKE], &[])).next()?;
        Some((Position::of(key), decoded(&record.value)))
    }

    pub fn alarm(&self, place: Position) -> Vec<u8> {
        let (subject, name) = (self.subject.into(), self.name.into());
        match self.life {
            None => Alarm::Delivery(subject, name, place),
            Some(life) => Alarm::DeliveryOf(subject, name, place, life),
        }
        .encode()
    }

    /// Deletes one batch of this incarnation's deliveries, which invalidates their receipts. Returns true if a timer
    /// will delete the rest, in which case the caller must start a new incarnation.
    pub fn forget(&self, txn: &mut Txn<'_>) -> bool {
        let most = if txn.level() < Level::TWO { usize::MAX } else { FORGOTTEN };
        let (flying, back) = (self.flights(), self.of_life(&[RETURNED], &[WAKE], &[]));
        let view = txn.view();
        let flying = view.under(flying).map(|(key, record)| (key, decoded::<InFlight>(&record.value).until));
        let all = flying.chain(view.under(back).map(|(key, _)| (key, None)));
        let some: Vec<_> = all.map(|(key, until)| (key.clone(), until)).take(most).collect();
        for (key, until) in &some {
            txn.delete(key, Cause::Command);
            if let Some(at) = until {
                timer::clear(txn, *at, FAMILY, &self.alarm(Position::of(key)));
            }
        }
        let more = some.len() == most;
        if more {
            let alarm = Alarm::Forget(self.subject.into(), self.name.into(), self.life);
            timer::set(txn, soon(txn), FAMILY, &alarm.encode());
        }
        more
    }

    /// Builds a delivery key for this incarnation.
    fn of_life(&self, part: &[u8], before: &[u8], rest: &[u8]) -> Key {
        match self.life {
            None => self.key(&[before, part].concat(), rest),
            Some(life) => self.key(&[before, &[OF_LIFE], &life.to_be_bytes()].concat(), rest),
        }
    }

    fn key(&self, part: &[u8], rest: &[u8]) -> Key {
        Key::new(FAMILY, &[&self.prefix[1..], part, rest].concat())
    }
}

/// Parses the bytes after `u` into the subscription's name and the kind of key.
pub(super) fn of(subject: &str, rest: &[u8]) -> Option<(Name, Part)> {
    let (name, rest) = names::split(rest)?;
    let part = match rest.split_first()? {
        (&RECORD, _) => Part::Record,
        (&(IN_FLIGHT | OF_LIFE), _) => Part::InFlight,
        (&WAKE, [RETURNED | OF_LIFE, ..]) => Part::Returned,
        _ => Part::Consumer,
    };
    Some((Name { subject: subject.into(), name: name.into() }, part))
}

#[derive(Clone, Copy)]
pub(super) enum Part {
    Record,
    InFlight,
    Returned,
    Consumer,
}
