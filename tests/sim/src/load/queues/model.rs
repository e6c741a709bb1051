//! Models a queue as a list of messages and a wait queue of receivers. It uses linear searches where the product uses
//! indexes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coracle_recipes::queue::{
    Config, Message, MessageId, Nack, Overflow, QueueReceiveOptions, Receipt, Ticket,
};
use coracle_store::{Millis, Revision, SessionId, Timestamp, Value};

#[derive(Clone, Default)]
pub struct Model {
    pub config: Config,
    /// The log time of the entry being applied. `revision` also refers to that entry.
    pub now: Timestamp,
    pub revision: Revision,
    pub messages: BTreeMap<MessageId, QueueModelMessage>,
    /// The body and the delivery count of each dead letter.
    pub dead: BTreeMap<MessageId, (Value, u32)>,
    pub line: BTreeMap<Ticket, Receiver>,
    /// Receivers that were assigned something, and until when they may collect it.
    pub called: BTreeMap<Ticket, (Receiver, Timestamp)>,
    /// The only session that may receive, if `single_active` is set.
    consumer: Option<SessionId>,
    /// The message of each `dedup_id`, and the end of its window.
    known: BTreeMap<Box<str>, (MessageId, Timestamp)>,
    /// The messages that get their last delivery in turn, each with the end of its backoff.
    suspects: Vec<(MessageId, Timestamp)>,
}

#[derive(Clone)]
pub struct QueueModelMessage {
    pub sent: Message,
    pub state: State,
    pub deliveries: u32,
    expires: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Ready,
    Delayed(Timestamp),
    /// The message waits for its retry, and blocks its group until then.
    BackingOff(Timestamp),
    Assigned {
        delivery: Revision,
        to: Ticket,
    },
    InFlight {
        delivery: Revision,
        until: Option<Timestamp>,
        session: Option<SessionId>,
    },
}

impl State {
    /// The revision of the delivery, if the message is assigned or in flight.
    pub fn delivery(self) -> Option<Revision> {
        match self {
            Self::Assigned { delivery, .. } | Self::InFlight { delivery, .. } => Some(delivery),
            _ => None,
        }
    }
}

#[derive(Clone, Copy)]
pub struct Receiver {
    pub session: Option<SessionId>,
    pub terms: QueueReceiveOptions,
}

/// Timer events. Events that are due at the same time occur in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    Delay(MessageId),
    Visibility(MessageId, Option<SessionId>),
    Uncollected(Ticket),
    Ttl(MessageId),
}

impl Model {
    /// The deliverable messages, in order. A group contributes its first message, unless another one blocks the group.
    pub fn ready(&self) -> Vec<MessageId> {
        let out = self.messages.values().filter(|it| !matches!(it.state, State::Ready | State::Delayed(_)));
        let mut taken: BTreeSet<_> = out.filter_map(|it| it.sent.group.as_ref()).collect();
        let mut ready = self.those(|state| state == State::Ready);
        ready.sort_by_key(|id| Reverse(self.messages[id].sent.priority));
        ready.retain(|id| self.messages[id].sent.group.as_ref().is_none_or(|group| taken.insert(group)));
        ready
    }

    pub fn those(&self, wanted: impl Fn(State) -> bool) -> Vec<MessageId> {
        self.messages.iter().filter(|(_, it)| wanted(it.state)).map(|(id, _)| *id).collect()
    }

    pub fn kept(&mut self, id: MessageId) -> &mut QueueModelMessage {
        self.messages.get_mut(&id).expect("the model names only its own messages")
    }

    /// The ID of the message that this one duplicates, if any.
    pub fn original(&self, message: &Message) -> Option<MessageId> {
        let (id, until) = self.known.get(message.dedup_id.as_ref()?)?;
        (*until > self.now).then_some(*id)
    }

    /// Adds a message. Returns false if the queue is full.
    pub fn add(&mut self, id: MessageId, sent: Message) -> bool {
        if self.config.max_length == Some(self.messages.len() as u64) {
            let least = self.ready().into_iter().min_by_key(|id| self.messages[id].sent.priority);
            let Some(least) = least.filter(|_| self.config.overflow == Overflow::DropOldest) else {
                return false;
            };
            self.dead_letter(least);
        }
        self.known
            .extend(sent.dedup_id.clone().map(|name| (name, (id, self.now.after(self.config.dedup_window)))));
        let state = if sent.delay.0 > 0 { State::Delayed(self.now.after(sent.delay)) } else { State::Ready };
        let expires = sent.ttl.map(|ttl| self.now.after(ttl));
        self.messages.insert(id, QueueModelMessage { sent, state, deliveries: 0, expires });
        true
    }

    fn dead_letter(&mut self, id: MessageId) {
        self.dead.extend(self.messages.remove(&id).map(|it| (id, (it.sent.value, it.deliveries))));
    }

    /// Drops a message if its ttl has passed, and returns whether it did.
    fn expire(&mut self, id: MessageId) -> bool {
        self.messages[&id].expires.is_some_and(|at| at <= self.now) && self.messages.remove(&id).is_some()
    }

    /// Takes the next ready message, if this receiver may have it.
    pub fn take(&mut self, receiver: Receiver) -> Option<MessageId> {
        let id = *self.ready().first().filter(|_| !self.config.paused && self.admits(receiver))?;
        if self.expire(id) {
            return self.take(receiver);
        }
        self.consumer = receiver.session.filter(|_| self.config.single_active);
        self.kept(id).deliveries += 1;
        Some(id)
    }

    fn admits(&self, receiver: Receiver) -> bool {
        self.consumer.is_none() || self.consumer == receiver.session
    }

    /// Assigns ready messages to the receivers that have waited longest.
    pub fn assign(&mut self) {
        self.advance_suspects();
        if self.config.single_active && self.consumer.is_none() {
            self.consumer = self.line.values().next().and_then(|first| first.session);
        }
        let collect_by = self.now.after(Millis(1_000));
        for (ticket, receiver) in self.line.clone() {
            for _ in 0..receiver.terms.max {
                let Some(id) = self.take(receiver) else { break };
                self.kept(id).state = State::Assigned { delivery: self.revision, to: ticket };
                self.line.remove(&ticket);
                self.called.insert(ticket, (receiver, collect_by));
            }
        }
    }

    pub fn assigned(&self, ticket: Ticket) -> Vec<MessageId> {
        self.those(|state| matches!(state, State::Assigned { to, .. } if to == ticket))
    }

    pub fn is_current(&self, receipt: Receipt) -> bool {
        let state = self.messages.get(&receipt.id).map(|it| it.state);
        matches!(state, Some(State::InFlight { delivery, .. }) if delivery == receipt.delivery)
    }

    pub fn finish(&mut self, id: MessageId) {
        self.messages.remove(&id);
    }

    /// Extends a delivery. One that is limited only by its session stays so unless `span` is given.
    pub fn renew(&mut self, id: MessageId, span: Option<Millis>) {
        let end = self.now.after(span.unwrap_or(self.config.visibility));
        if let State::InFlight { until, .. } = &mut self.kept(id).state {
            *until = (until.is_some() || span.is_some()).then_some(end);
        }
    }

    /// Handles a failed delivery: the message is requeued, backs off, or becomes a dead letter.
    pub fn fail(&mut self, id: MessageId, how: &Nack) {
        if self.expire(id) {
            return;
        }
        self.kept(id).deliveries -= u32::from(how.uncounted);
        let failures = self.kept(id).deliveries;
        if how.fatal || (!how.uncounted && (1..=failures).contains(&self.config.max_deliveries)) {
            return self.dead_letter(id);
        }
        let backoff = self.config.retry.filter(|_| !how.uncounted).map(|it| it.min);
        let until = how.delay.or(backoff).map(|delay| self.now.after(delay));
        self.kept(id).state = until.map_or(State::Ready, State::BackingOff);
    }

    /// Handles a delivery that timed out or whose session expired. Before its last one, a message waits for its turn.
    fn abandon(&mut self, id: MessageId) {
        self.fail(id, &Nack::default());
        self.advance_suspects();
        let Some(message) = self.messages.get(&id).cloned() else { return };
        let is_last = message.deliveries >= 2 && message.deliveries + 1 == self.config.max_deliveries;
        let is_related = |(other, _): &(MessageId, _)| {
            let group = self.messages.get(other).and_then(|other| other.sent.group.as_ref());
            *other == id || (group.is_some() && group == message.sent.group.as_ref())
        };
        if !is_last || self.suspects.iter().any(is_related) {
            return;
        }
        let not_before = if let State::BackingOff(until) = message.state { until } else { self.now };
        self.suspects.push((id, not_before));
        let wait = Millis(message.expires.map_or(3_600_000, |at| at.since(self.now).0 / 2));
        if self.suspects.len() > 1 && wait.0 > 0 {
            self.kept(id).state = State::BackingOff(self.now.after(wait).max(not_before));
        }
    }

    fn advance_suspects(&mut self) {
        let gone = self.suspects.iter().take_while(|(id, _)| !self.messages.contains_key(id)).count();
        self.suspects.drain(..gone);
        let Some(&(id, not_before)) = self.suspects.first().filter(|_| gone > 0) else { return };
        let turn = not_before.max(self.now.after(Millis(1)));
        if let State::BackingOff(until) = &mut self.kept(id).state {
            *until = turn.min(*until);
        }
    }

    fn give_back(&mut self, ids: Vec<MessageId>, uncounted: bool) {
        for id in ids {
            if uncounted {
                self.fail(id, &Nack { uncounted, ..Nack::default() });
            } else {
                self.abandon(id);
            }
        }
    }

    /// Removes a receiver from the wait queue. No client has seen the messages assigned to it.
    pub fn leave(&mut self, ticket: Ticket) {
        self.line.remove(&ticket);
        self.called.remove(&ticket);
        self.give_back(self.assigned(ticket), true);
    }

    /// A session has ended. Its deliveries count as failures unless it was closed.
    pub fn end(&mut self, session: SessionId, was_closed: bool) {
        self.give_back(self.held_by(session), was_closed);
        self.recall(session);
        self.line.retain(|_, it| it.session != Some(session));
        self.consumer.take_if(|it| *it == session);
    }

    fn held_by(&self, holder: SessionId) -> Vec<MessageId> {
        self.those(|state| matches!(state, State::InFlight { session, .. } if session == Some(holder)))
    }

    /// Cancels the assignments of a session's receivers and returns the receivers to the wait queue.
    fn recall(&mut self, session: SessionId) {
        for (ticket, (receiver, _)) in self.called.clone() {
            if receiver.session == Some(session) {
                self.leave(ticket);
                self.line.insert(ticket, receiver);
            }
        }
    }

    /// The single active consumer let a message time out, so the next waiter takes over, if there is one.
    fn depose(&mut self, session: SessionId) {
        let Some(next) = self.line.values().find(|it| it.session != Some(session)) else { return };
        self.consumer = next.session;
        self.give_back(self.held_by(session), true);
        self.recall(session);
    }

    /// Runs the due timers in order.
    pub fn advance(&mut self) {
        while let Some((_, due)) = self.next().filter(|(at, _)| *at <= self.now) {
            match due {
                Due::Delay(id) => self.kept(id).state = State::Ready,
                Due::Ttl(id) => self.finish(id),
                Due::Visibility(id, session) => {
                    self.abandon(id);
                    if let Some(session) = session.filter(|_| session == self.consumer) {
                        self.depose(session);
                    }
                }
                Due::Uncollected(ticket) => {
                    // The receiver's node seems to be down, so all of that node's receivers leave the wait queue.
                    let node = self.called[&ticket].0.terms.node;
                    self.line.retain(|_, it| node.is_none() || it.terms.node != node);
                    self.leave(ticket);
                }
            }
            self.assign();
        }
    }

    /// How long the earliest timer has been overdue.
    pub fn overdue(&self) -> Option<Duration> {
        self.now.0.checked_sub(self.next()?.0.0).map(Duration::from_millis)
    }

    fn next(&self) -> Option<(Timestamp, Due)> {
        let of_messages = self.messages.iter().filter_map(|(&id, it)| {
            let ttl = it.expires.map(|at| (at, Due::Ttl(id)));
            match it.state {
                State::Ready => ttl,
                State::Delayed(at) | State::BackingOff(at) => {
                    ttl.into_iter().chain([(at, Due::Delay(id))]).min()
                }
                State::Assigned { .. } => None,
                State::InFlight { until, session, .. } => Some((until?, Due::Visibility(id, session))),
            }
        });
        of_messages.chain(self.called.iter().map(|(ticket, (_, at))| (*at, Due::Uncollected(*ticket)))).min()
    }
}
