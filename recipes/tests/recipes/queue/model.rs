//! A reference model of a queue: a list of messages, the waiting receivers, and their assignments.

use std::collections::{BTreeMap, BTreeSet};

use coracle_recipes::queue::{MessageId, Receipt, Ticket};

/// The visibility timeout, in milliseconds.
pub const VISIBILITY: u64 = 10_000;
/// How long a receiver has to collect its assignment, in milliseconds.
pub const COLLECT: u64 = 1_000;
/// The number of failed deliveries after which a message is dead-lettered.
pub const MAX_DELIVERIES: u32 = 2;

#[derive(Debug, Clone, PartialEq)]
pub enum State {
    Ready,
    Delayed { until: u64, retry: bool },
    Flight { delivery: u64, until: Option<u64>, session: Option<u64>, ticket: Option<Ticket> },
}

#[derive(Debug, Clone)]
pub struct Sent {
    pub id: MessageId,
    pub priority: u8,
    pub group: Option<u8>,
    pub state: State,
    pub deliveries: u32,
    /// The owner of the latest delivery.
    pub owner: Option<Box<str>>,
}

#[derive(Debug, Clone)]
pub struct Waiter {
    pub ticket: Ticket,
    pub session: u64,
    pub max: u32,
    pub private: bool,
    /// Whether its messages also have a visibility timeout.
    pub timed: bool,
    pub owner: Option<Box<str>>,
}

#[derive(Debug, Default, PartialEq)]
pub struct Totals {
    pub since: u64,
    pub sent: u64,
    pub acked: u64,
    pub failed: u64,
    pub dead: u64,
}

#[derive(Default)]
pub struct Model {
    pub now: u64,
    pub paused: bool,
    pub single: bool,
    pub active: Option<u64>,
    pub sessions: BTreeMap<u64, bool>,
    pub messages: Vec<Sent>,
    pub line: Vec<Waiter>,
    pub parcels: Vec<(Waiter, Vec<MessageId>)>,
    /// The deadline for collecting each assignment.
    pub until: BTreeMap<Ticket, u64>,
    /// The dead letters, with their original attributes.
    pub dead: Vec<Sent>,
    pub next_private: u64,
    pub totals: Totals,
}

impl Model {
    /// Returns the indexes of the messages in delivery order.
    pub fn sorted(&self) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.messages.len()).collect();
        order.sort_by_key(|at| (9 - self.messages[*at].priority, self.messages[*at].id));
        order
    }

    /// Returns the first deliverable message. Only a group's first message qualifies, and none while one is in flight.
    pub fn front(&self) -> Option<usize> {
        if self.paused {
            return None;
        }
        let out =
            |message: &&Sent| !matches!(message.state, State::Ready | State::Delayed { retry: false, .. });
        let mut closed: BTreeSet<u8> =
            self.messages.iter().filter(out).filter_map(|sent| sent.group).collect();
        for at in self.sorted() {
            let message = &self.messages[at];
            if message.state != State::Ready {
                continue;
            }
            match message.group {
                Some(group) if !closed.insert(group) => {}
                _ => return Some(at),
            }
        }
        None
    }

    pub fn deliver(
        &mut self,
        max: u32,
        owner: Option<&str>,
        revision: u64,
        state: impl Fn(u64) -> State,
    ) -> Vec<MessageId> {
        let mut ids = Vec::new();
        while ids.len() < max as usize {
            let Some(at) = self.front() else { break };
            self.messages[at].deliveries += 1;
            self.messages[at].state = state(revision);
            self.messages[at].owner = owner.map(Into::into);
            ids.push(self.messages[at].id);
        }
        ids
    }

    pub fn assign(&mut self, revision: u64) {
        loop {
            if self.single && self.active.is_none() {
                self.active = self.line.first().map(|waiter| waiter.session);
            }
            let next =
                self.line.iter().position(|waiter| !self.single || Some(waiter.session) == self.active);
            let Some(at) = next.filter(|_| self.front().is_some()) else { break };
            let waiter = self.line.remove(at);
            let session = (!waiter.private).then_some(waiter.session);
            let ticket = Some(waiter.ticket);
            let ids = self.deliver(waiter.max, waiter.owner.as_deref(), revision, |delivery| State::Flight {
                delivery,
                until: None,
                session,
                ticket,
            });
            self.until.insert(waiter.ticket, self.now + COLLECT);
            self.parcels.push((waiter, ids));
        }
    }

    /// Returns the state of a message once its consumer has received it.
    pub fn departed(&self, delivery: u64, session: Option<u64>, timed: bool) -> State {
        let until = (timed || session.is_none()).then_some(self.now + VISIBILITY);
        State::Flight { delivery, until, session, ticket: None }
    }

    pub fn at(&self, id: MessageId) -> Option<usize> {
        self.messages.iter().position(|message| message.id == id)
    }

    pub fn current(&self, receipt: Receipt) -> Option<usize> {
        let at = self.at(receipt.id)?;
        match self.messages[at].state {
            State::Flight { delivery, ticket: None, .. } if delivery == receipt.delivery.0 => Some(at),
            _ => None,
        }
    }

    pub fn fail(&mut self, at: usize, counted: bool, fatal: bool, delay: u64) {
        let message = &mut self.messages[at];
        self.totals.failed += u64::from(counted || fatal);
        if !counted {
            message.deliveries -= 1;
        }
        if fatal || (counted && message.deliveries >= MAX_DELIVERIES) {
            let message = self.messages.remove(at);
            self.dead.push(message);
            self.totals.dead += 1;
        } else if delay > 0 {
            message.state = State::Delayed { until: self.now + delay, retry: true };
        } else {
            message.state = State::Ready;
        }
    }

    pub fn give_back(&mut self, ids: &[MessageId], its: Ticket) {
        for id in ids {
            let Some(at) = self.at(*id) else { continue };
            if matches!(self.messages[at].state, State::Flight { ticket: Some(ticket), .. } if ticket == its)
            {
                self.fail(at, false, false, 0);
            }
        }
    }

    /// Changes the active consumer. The old one's messages are requeued, collected or not, and its receivers wait
    /// again.
    pub fn take_over(&mut self, from: u64, to: u64) {
        let its = |message: &Sent| matches!(message.state, State::Flight { session: Some(session), ticket: None, .. } if session == from);
        while let Some(at) = self.messages.iter().position(its) {
            self.fail(at, false, false, 0);
        }
        while let Some(at) = self.parcels.iter().position(|(waiter, _)| waiter.session == from) {
            let (waiter, ids) = self.parcels.remove(at);
            self.give_back(&ids, waiter.ticket);
            self.line.push(waiter);
        }
        self.line.sort_by_key(|waiter| waiter.ticket);
        self.active = Some(to);
    }

    /// Replaces an active consumer that let a message time out, unless no other session is waiting.
    fn depose(&mut self, session: u64) {
        if let Some(next) = self.line.iter().find(|waiter| waiter.session != session) {
            self.take_over(session, next.session);
        }
    }

    pub fn end(&mut self, sessions: &[u64], counted: bool, revision: u64) {
        self.sessions.retain(|id, _| !sessions.contains(id));
        self.line.retain(|waiter| !sessions.contains(&waiter.session));
        if self.active.is_some_and(|active| sessions.contains(&active)) {
            self.active = None;
        }
        let (gone, kept) = self.parcels.drain(..).partition(|(waiter, _)| sessions.contains(&waiter.session));
        self.parcels = kept;
        let gone: Vec<(Waiter, Vec<MessageId>)> = gone;
        for id in self.messages.iter().map(|message| message.id).collect::<Vec<_>>() {
            let Some(at) = self.at(id) else { continue };
            match self.messages[at].state {
                State::Flight { session: Some(session), ticket: None, .. } if sessions.contains(&session) => {
                    self.fail(at, counted, false, 0);
                }
                _ => {}
            }
        }
        for (waiter, ids) in gone {
            self.give_back(&ids, waiter.ticket);
        }
        self.assign(revision);
    }

    /// Advances time, and handles whatever becomes due one at a time, in order.
    pub fn tick(&mut self, by: u64, revision: u64) {
        self.now += by;
        loop {
            let due = |message: &Sent| match message.state {
                State::Delayed { until, .. } => Some((until, 0, message.id)),
                State::Flight { until: Some(until), .. } => Some((until, 1, message.id)),
                _ => None,
            };
            let next = self.messages.iter().filter_map(due).filter(|(until, ..)| *until <= self.now).min();
            let parcels =
                self.parcels.iter().map(|(waiter, _)| (self.until[&waiter.ticket], 2, waiter.ticket));
            let parcel = parcels.filter(|(until, ..)| *until <= self.now).min();
            let first = next.is_some_and(|(until, kind, _)| {
                parcel.is_none_or(|(at, after, _)| (until, kind) < (at, after))
            });
            match (next, parcel) {
                (Some((_, kind, id)), _) if first => {
                    let at = self.at(id).expect("it is there");
                    if kind == 0 {
                        self.messages[at].state = State::Ready;
                    } else {
                        let State::Flight { session, .. } = self.messages[at].state else { unreachable!() };
                        self.fail(at, true, false, 0);
                        if let Some(active) = self.active.filter(|_| self.single && session == self.active) {
                            self.depose(active);
                        }
                    }
                }
                (_, Some((_, _, ticket))) => {
                    let at = self.parcels.iter().position(|(waiter, _)| waiter.ticket == ticket).unwrap();
                    let (_, ids) = self.parcels.remove(at);
                    self.give_back(&ids, ticket);
                }
                _ => break,
            }
            self.assign(revision);
        }
    }

    pub fn prune(&mut self) {
        let held = |id: &u64| {
            self.line.iter().any(|waiter| waiter.session == *id)
                || self.parcels.iter().any(|(waiter, _)| waiter.session == *id)
        };
        let kept: BTreeMap<u64, bool> = self
            .sessions
            .iter()
            .filter(|(id, private)| !**private || held(id))
            .map(|(id, p)| (*id, *p))
            .collect();
        self.sessions = kept;
    }
}
