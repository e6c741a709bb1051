//! Stores the outcomes of receives and sends for retries in a short form.
//!
//! A batch of new messages has consecutive IDs, so its outcome is as short as that of a single send. With duplicates, or in a
//! barrier queue, it lists each message. Up to the size at which clients combine sends, both are kept as long as a single send's.
//!
//! The outcome of a receive omits the bodies, or a drained queue would keep a copy of each for an hour. A retry gets the bodies from the state, and
//! omits the messages that are gone. A queue has accounted for those, and the reply of a subscription names them.
//! Messages that a queue deletes on delivery are stored whole.

use coracle_store::{Txn, Value, View};
use minicbor::{Decode, Encode};

use crate::{Outcome, encoded, queue, topic};

/// Bodies of this total size, in bytes, are not worth omitting.
const SHORT_BYTES: usize = 64;

/// A short outcome. Its numbers are distinct from those of [`Outcome`].
#[derive(Encode, Decode)]
enum StoredOutcome {
    #[n(100)]
    Queue(#[n(0)] Box<str>, #[n(1)] queue::Delivered),
    #[n(101)]
    Topic(#[n(0)] topic::Received),
    /// The first ID and the number of messages.
    #[n(102)]
    Sent(#[n(0)] queue::MessageId, #[n(1)] u64),
}

/// Keeps the outcome of a send of several messages from being forgotten early, and shortens it if they are all new.
pub(crate) fn keep_sent(txn: &mut Txn<'_>, sent: &[queue::Sent]) {
    let [first, _, ..] = sent else { return };
    if !txn.level().shortens_send_replies() {
        return;
    }

    txn.mark_as_batch();
    let count = sent.len() as u64;
    if consecutive(first.id, count).eq(sent.iter().copied()) {
        txn.store_outcome_as(encoded(StoredOutcome::Sent(first.id, count)));
    }
}

fn consecutive(first: queue::MessageId, count: u64) -> impl Iterator<Item = queue::Sent> {
    (first.number..).zip(0..count).map(move |(number, _)| {
        let id = queue::MessageId { number, ..first };
        queue::Sent { id, duplicate: false, generation: None, session: None }
    })
}

/// Shortens the stored outcome of a receive or collect from the queue `name`.
pub(crate) fn shorten_delivered(txn: &mut Txn<'_>, name: &str, outcome: &queue::Outcome) {
    let queue::Outcome::Delivered(delivered) = outcome else { return };
    let in_flight = delivered.messages.iter().filter(|it| it.since.is_some());
    if txn.level().replies_omit_bodies() && in_flight.map(|it| it.value.len()).sum::<usize>() > SHORT_BYTES {
        let mut short = delivered.clone();
        for message in short.messages.iter_mut().filter(|it| it.since.is_some()) {
            message.value = Value::from(&[][..]);
        }
        txn.store_outcome_as(encoded(StoredOutcome::Queue(name.into(), short)));
    }
}

/// Shortens the stored outcome of a receive from a subscription.
pub(crate) fn shorten_received(txn: &mut Txn<'_>, received: &topic::Received) {
    let bytes: usize = received.deliveries.iter().map(|it| it.message.body.len()).sum();
    if txn.level().replies_omit_bodies() && bytes > SHORT_BYTES {
        let mut short = received.clone();
        for delivery in &mut short.deliveries {
            delivery.message.body = Value::from(&[][..]);
        }
        txn.store_outcome_as(encoded(StoredOutcome::Topic(short)));
    }
}

/// See [`coracle_store::Program::has_messages`]. A short form counts too, because it has the headers.
pub(crate) fn has_messages(stored: &[u8]) -> bool {
    match Outcome::decode(stored) {
        Ok(Outcome::Queue(queue::Outcome::Delivered(delivered))) => !delivered.messages.is_empty(),
        Ok(Outcome::Topic(topic::Outcome::Received(received))) => !received.deliveries.is_empty(),
        Ok(_) => false,
        Err(_) => matches!(minicbor::decode(stored), Ok(StoredOutcome::Queue(..) | StoredOutcome::Topic(_))),
    }
}

/// See [`coracle_store::Program::complete_outcome`].
pub(crate) fn complete(view: View<'_>, stored: &[u8]) -> Option<Outcome> {
    Some(match minicbor::decode(stored).ok()? {
        StoredOutcome::Queue(name, mut delivered) => {
            let complete = |message: queue::Delivery| match message.since {
                Some(_) => Some(queue::Delivery { value: queue::value(view, &name, message.id)?, ..message }),
                None => Some(message),
            };
            delivered.messages = delivered.messages.into_iter().filter_map(complete).collect();
            Outcome::Queue(queue::Outcome::Delivered(delivered))
        }
        StoredOutcome::Sent(first, count) => {
            Outcome::Queue(queue::Outcome::Sent(consecutive(first, count).collect()))
        }
        StoredOutcome::Topic(mut received) => {
            for delivery in std::mem::take(&mut received.deliveries) {
                let position = delivery.receipt.position;
                match topic::message(view, &delivery.topic, position.seq).filter(|it| it.position == position)
                {
                    Some(found) => {
                        received.deliveries.push(topic::Delivery { message: found.message, ..delivery });
                    }
                    None => received.missing.get_or_insert_default().push(delivery.receipt),
                }
            }
            Outcome::Topic(topic::Outcome::Received(received))
        }
    })
}
