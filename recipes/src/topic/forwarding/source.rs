//! Reads the messages of one subscription during its queue's turn.

use std::collections::VecDeque;

use coracle_store::{Cause, Revision, Txn, View};

use super::behind::Behind;
use super::denied;
use crate::topic::log::{MessageIdentity, TopicHandle};
use crate::topic::position::MessagePosition;
use crate::topic::read::{self, LocatedMessage, ScanLimits};
use crate::topic::skip::{self, Lookups};
use crate::topic::subscription::{Subscription, SubscriptionName};
use crate::topic::subscription_keys::SubscriptionKeys;
use crate::topic::{gaps, losses, retired, subject, unconsumed};

/// What is read ahead is wasted if the turn ends first. So a source begins with one message, and doubles that up to these limits.
const READ_AHEAD: ScanLimits =
    ScanLimits { messages: 32, bytes: 64 * 1024, scanned: 256, whole_revisions: false };
/// The position that a subscription has passed if it has nothing more to forward.
const END: MessagePosition = MessagePosition { revision: Revision(u64::MAX), number: 0, seq: 0 };

pub(super) struct Source {
    name: SubscriptionName,
    subscription: Subscription,
    stored: Subscription,
    behind: Behind,
    /// The next messages. If the subscription has requeued ones, this is the first of those.
    ahead: VecDeque<LocatedMessage>,
    /// How many messages the next read looks for.
    wanted: usize,
    /// What opening it has added to the history. Charging that at once could use up the rate before any message moves.
    opening_bytes: u64,
}

impl Source {
    /// Opens a subscription that has just been `woken`, or else is stored as behind.
    pub fn open(txn: &mut Txn<'_>, name: SubscriptionName, woken: Option<Behind>) -> Self {
        let mark = txn.history_mark();
        let mut behind =
            woken.or_else(|| Behind::take(txn, &name)).expect("the index matches the subscriptions");
        let stored = name.keys().load(txn.view()).expect("a subscription that is behind exists");
        let mut subscription = stored.clone();
        gaps::report(txn, &name, &mut subscription);
        subscription.last_loss_seen = Some(losses::latest_loss_number(txn.view()));

        if subject::is_pattern(&name.subject) {
            // The publishes in between were examined, and none matched.
            subscription.cursor = subscription.cursor.max(behind.passed);
        }
        if denied::is_denied(txn.view(), &name, &subscription) {
            denied::suspend(txn, &name);
            behind.passed = END;
        }

        Self {
            name,
            subscription,
            stored,
            behind,
            ahead: VecDeque::new(),
            wanted: 1,
            opening_bytes: txn.history_bytes(mark),
        }
    }

    /// The subscription has nothing to forward up to this position. If its next message is known, that follows directly.
    pub fn passed(&self) -> MessagePosition {
        self.behind.passed
    }

    /// Returns `None` if that takes a [`Self::read_ahead`].
    pub fn next_message(&self) -> Option<&LocatedMessage> {
        self.ahead.front()
    }

    /// The roles whose limits apply to the next message.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        let replay = self.behind.replay.iter().filter(|replay| self.passed().revision <= replay.upto);
        let authors = self.subscription.forwarder_roles.iter().flatten();
        authors.chain(replay.flat_map(|replay| &replay.roles)).map(|role| &**role)
    }

    /// Looks for the next messages, and may only get closer to them. Returns how many messages it has scanned.
    pub fn read_ahead(&mut self, txn: &mut Txn<'_>, lookups: &mut Lookups) -> usize {
        if self.subscription.returned > 0 {
            self.read_requeued(txn);
            return 1;
        }

        // A filter that covers too many keys uses up the turn's lookups, which must not make the other sources scan.
        lookups.raise_to(READ_AHEAD.scanned);

        let view = txn.view();
        let limits = ScanLimits { messages: self.wanted, ..READ_AHEAD };
        let cursor = self.subscription.cursor;
        let scan = skip::matching_within(view, &self.name, &self.subscription, cursor, limits, lookups);
        self.wanted = (self.wanted + scan.found.len()).min(READ_AHEAD.messages);

        self.ahead = scan.found.into();
        if let Some(next) = self.ahead.front() {
            self.move_to(next.position.just_before());
        } else {
            self.subscription.cursor = scan.upto;
            self.behind.passed = if scan.end { END } else { self.cursor_among_all_topics(view) };
        }
        scan.scanned
    }

    /// Moves past the next message, which the queue has got unless its TTL had ended.
    pub fn advance(&mut self, txn: &mut Txn<'_>) {
        let Some(found) = self.ahead.pop_front() else { return };
        if found.message.has_expired(txn.now()) {
            unconsumed::count_expired(txn, &self.name, 1);
        } else {
            unconsumed::mark_received(txn, &found);
            retired::on_finished(txn, &found.topic, found.position.seq);
            self.subscription.delivered += 1;
            self.subscription.acked += 1;
            self.subscription.last_read = Some(txn.now());
        }

        if self.subscription.returned > 0 {
            self.delete_requeued(txn, found.position);
        } else {
            self.move_to(self.ahead.front().map_or(found.position, |next| next.position.just_before()));
        }
    }

    /// Stores the subscription. It is no longer behind if a later round is going to wake it for its next message.
    pub fn close(self, txn: &mut Txn<'_>, examined: Revision) {
        let mark = txn.history_mark();
        if self.passed() < MessagePosition::after(examined) {
            self.behind.write(txn, &self.name);
        }
        if self.subscription != self.stored {
            self.name.keys().store(txn, &self.subscription);
        }
        txn.charge_roles(self.roles(), self.opening_bytes + txn.history_bytes(mark));
    }

    /// Reads the first message that a receiver got before the subscription started to forward, and has failed.
    fn read_requeued(&mut self, txn: &mut Txn<'_>) {
        let (position, returned) =
            self.keys().first_returned(txn.view()).expect("the count matches the keys");
        if let Some(found) = read::message(txn.view(), &returned.topic, position.seq) {
            self.behind.passed = position.just_before();
            self.ahead.push_back(found);
        } else {
            self.subscription.record_missed(txn.view(), &self.name.subject, &returned.topic, position);
            self.delete_requeued(txn, position);
        }
    }

    fn delete_requeued(&mut self, txn: &mut Txn<'_>, position: MessagePosition) {
        txn.delete(&self.keys().returned(position), Cause::Command);
        self.subscription.returned -= 1;
        self.behind.passed = position;
    }

    fn move_to(&mut self, position: MessagePosition) {
        self.subscription.cursor = position;
        self.behind.passed = position;
    }

    /// The cursor in a single topic may have no revision, so that comes from the topic's next message.
    fn cursor_among_all_topics(&self, view: View<'_>) -> MessagePosition {
        let cursor = self.subscription.cursor;
        if subject::is_pattern(&self.name.subject) {
            return cursor;
        }

        let next = TopicHandle::new(&self.name.subject).messages_from(view, cursor.seq + 1).next();
        next.map_or(END, |(seq, record)| MessageIdentity::of(seq, record).position.just_before())
    }

    fn keys(&self) -> SubscriptionKeys<'_> {
        SubscriptionKeys::new(&self.name.subject, &self.name.name, self.subscription.incarnation)
    }
}
