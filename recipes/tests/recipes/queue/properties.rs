//! Property test of one queue: random producers, consumers and time steps, compared with a list of messages.

mod redrive;

use std::collections::BTreeSet;

use coracle_recipes::queue::{
    self, Config, Kind, Message, MessageId, MessageStatus, Nack, Operation, Outcome, QueueReceiveOptions,
    Receipt, Receipts, Receive, ReceiverState, Send, Ticket,
};
use coracle_recipes::{Outcome as AnyOutcome, Recipes};
use coracle_store::command::{Expiry, OpenSession};
use coracle_store::{
    Action, Attach, Command, FeatureLevel, Loader, Millis, Outcome as StoreOutcome, Principal, Revision,
    SessionId, Store, Timestamp,
};
use coracle_test_support::property;
use proptest::prelude::*;

use crate::driver::message;
use crate::queue::model::{MAX_DELIVERIES, Model, Sent, State, Totals, VISIBILITY, Waiter};
use crate::queue::steps::{Step, steps};

const QUEUE: &str = "q";

fn open(id: u64) -> OpenSession {
    OpenSession::new(SessionId(id), Millis(10_000))
}

fn restart(store: &Store) -> Store {
    let mut loader = Loader::new(Box::new(Recipes));
    for row in store.rows() {
        loader.row(row.table, &row.key, &row.value.expect("a row")).expect("rows of a store");
    }
    loader.finish().expect("a whole store")
}

struct Run {
    store: Store,
    model: Model,
    /// Every receipt ever issued, newest first.
    receipts: Vec<Receipt>,
    acked: BTreeSet<MessageId>,
}

impl Run {
    fn apply(&mut self, action: Action) -> Result<StoreOutcome, coracle_store::Rejection> {
        let command =
            Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
        let reply = self.store.apply(Timestamp(self.model.now), &command.encode());
        self.store.check_invariants().unwrap();
        reply.result
    }

    fn queue(&mut self, operation: Operation) -> Option<Outcome> {
        let action = Action::One(coracle_recipes::Operation::Queue(operation).encode());
        let StoreOutcome::Program(bytes) = self.apply(action).ok()? else { panic!("not a recipe's") };
        let AnyOutcome::Queue(outcome) = AnyOutcome::decode(&bytes).unwrap() else { panic!("not a queue's") };
        Some(outcome)
    }

    fn receipt(&self, n: usize) -> Receipt {
        let none = Receipt { id: MessageId { revision: Revision(1), number: 99 }, delivery: Revision(0) };
        self.receipts.get(n).copied().unwrap_or(none)
    }

    fn ticket(&self, n: usize) -> Ticket {
        let line = self.model.line.iter().map(|waiter| waiter.ticket);
        let mut tickets: Vec<_> =
            line.chain(self.model.parcels.iter().map(|(waiter, _)| waiter.ticket)).collect();
        tickets.sort_unstable();
        tickets.get(n).copied().unwrap_or(Ticket { revision: Revision(0), number: 0 })
    }

    fn delivered(
        &mut self,
        messages: &[queue::Delivery],
        expected: &[MessageId],
    ) -> Result<(), TestCaseError> {
        let ids: Vec<MessageId> = messages.iter().map(|message| message.id).collect();
        prop_assert_eq!(&ids, expected, "delivered");
        for message in messages {
            prop_assert!(!self.acked.contains(&message.id), "delivered after its ack");
            let text = format!("{}-{}", message.id.revision, message.id.number);
            prop_assert_eq!(
                message.deliveries,
                self.model.messages[self.model.at(message.id).unwrap()].deliveries,
                "{}",
                text
            );
            self.receipts.insert(0, Receipt { id: message.id, delivery: message.delivery });
        }
        Ok(())
    }

    #[allow(clippy::too_many_lines, reason = "one arm a step")]
    fn step(&mut self, step: &Step) -> Result<(), TestCaseError> {
        let revision = self.store.revision().next().0;
        let name: Box<str> = QUEUE.into();
        let receipts =
            |receipt: Receipt| Receipts { queue: QUEUE.into(), receipts: vec![receipt], all: true };
        match step {
            Step::Open(id) => {
                let opened =
                    self.apply(Action::One(coracle_store::Operation::OpenSession(open(*id)))).is_ok();
                prop_assert_eq!(opened, !self.model.sessions.contains_key(id));
                self.model.sessions.entry(*id).or_insert(false);
            }
            Step::Expire(ids) => {
                let expiry = |id: &u64| Expiry { session: SessionId(*id), generation: 1 };
                self.apply(Action::Expire(ids.iter().map(expiry).collect())).unwrap();
                let ids: Vec<u64> =
                    ids.iter().copied().filter(|id| self.model.sessions.contains_key(id)).collect();
                if !ids.is_empty() {
                    self.model.end(&ids, true, revision);
                }
            }
            Step::Close(id) => {
                let closed =
                    self.apply(Action::One(coracle_store::Operation::CloseSession(SessionId(*id)))).is_ok();
                prop_assert_eq!(closed, self.model.sessions.contains_key(id));
                if closed {
                    self.model.end(&[*id], false, revision);
                }
            }
            Step::Send { count, priority, group, delay } => {
                let message = Message {
                    priority: *priority,
                    group: group.map(|group| format!("g{group}").into()),
                    delay: Millis(delay * 1_000),
                    ..message()
                };
                let wanted = Send {
                    queue: name,
                    messages: vec![message; *count],
                    attach: Attach::None,
                    generation: None,
                    replaces: None,
                };
                let Some(Outcome::Sent(sent)) = self.queue(Operation::Send(wanted)) else {
                    panic!("refused")
                };
                for sent in sent {
                    let state = match delay {
                        0 => State::Ready,
                        delay => State::Delayed { until: self.model.now + delay * 1_000, retry: false },
                    };
                    let id = sent.id;
                    let priority = *priority;
                    let group = *group;
                    self.model.messages.push(Sent { id, priority, group, state, deliveries: 0, owner: None });
                    self.model.totals.sent += 1;
                }
                self.model.assign(revision);
            }
            Step::Receive { session, max, wait, timed } => {
                self.receive(*session, *max, *wait, *timed, revision)?;
            }
            Step::Collect(n) => {
                let ticket = self.ticket(*n);
                let outcome = self.queue(Operation::Collect(name, ticket));
                let parcel = self.model.parcels.iter().position(|(waiter, _)| waiter.ticket == ticket);
                match (outcome, parcel) {
                    (Some(Outcome::Delivered(delivered)), Some(at)) => {
                        let (waiter, ids) = self.model.parcels.remove(at);
                        let mut expected = Vec::new();
                        for id in ids {
                            let Some(at) = self.model.at(id) else { continue };
                            let State::Flight { delivery, ticket: Some(its), .. } =
                                self.model.messages[at].state
                            else {
                                continue;
                            };
                            if its == ticket {
                                let session = (!waiter.private).then_some(waiter.session);
                                self.model.messages[at].state =
                                    self.model.departed(delivery, session, waiter.timed);
                                expected.push(id);
                            }
                        }
                        self.delivered(&delivered.messages, &expected)?;
                    }
                    (Some(Outcome::Waiting { .. }), None) => {
                        prop_assert!(self.model.line.iter().any(|waiter| waiter.ticket == ticket));
                    }
                    (None, None) => {
                        prop_assert!(self.model.line.iter().all(|waiter| waiter.ticket != ticket));
                    }
                    (outcome, parcel) => prop_assert!(false, "{:?} {:?}", outcome, parcel),
                }
            }
            Step::Leave(n) => {
                let ticket = self.ticket(*n);
                self.queue(Operation::Leave(name, ticket)).unwrap();
                self.model.line.retain(|waiter| waiter.ticket != ticket);
                if let Some(at) = self.model.parcels.iter().position(|(waiter, _)| waiter.ticket == ticket) {
                    let (_, ids) = self.model.parcels.remove(at);
                    self.model.give_back(&ids, ticket);
                }
                self.model.assign(revision);
            }
            Step::Ack(n) => {
                let receipt = self.receipt(*n);
                let acked = self.queue(Operation::Ack(receipts(receipt))).is_some();
                let at = self.model.current(receipt);
                prop_assert_eq!(acked, at.is_some(), "ack of {:?}", receipt);
                if let Some(at) = at {
                    prop_assert!(self.acked.insert(receipt.id), "acked twice");
                    self.model.totals.acked += 1;
                    self.model.messages.remove(at);
                    self.model.assign(revision);
                }
            }
            Step::Nack { delivery: n, fatal, counted, delay } => {
                let receipt = self.receipt(*n);
                let nack = Nack {
                    delay: Some(Millis(delay * 1_000)),
                    uncounted: !counted,
                    fatal: *fatal,
                    reason: "".into(),
                };
                let settled = self.queue(Operation::Nack(receipts(receipt), nack)).is_some();
                let at = self.model.current(receipt);
                prop_assert_eq!(settled, at.is_some());
                if let Some(at) = at {
                    self.model.fail(at, *counted, *fatal, delay * 1_000);
                    self.model.assign(revision);
                }
            }
            Step::Renew(n) => {
                let receipt = self.receipt(*n);
                let renewed = self.queue(Operation::Renew(receipts(receipt), None)).is_some();
                let at = self.model.current(receipt);
                prop_assert_eq!(renewed, at.is_some());
                if let Some(at) = at
                    && let State::Flight { until: Some(until), .. } = &mut self.model.messages[at].state
                {
                    *until = self.model.now + VISIBILITY;
                }
            }
            Step::Remove(n) => {
                let Some(id) = self.model.messages.get(*n).map(|message| message.id) else { return Ok(()) };
                self.queue(Operation::Remove(name, id)).unwrap();
                let at = self.model.at(id).unwrap();
                self.model.messages.remove(at);
                self.model.assign(revision);
            }
            Step::Transfer(to) => {
                let Some(from) = self.model.active else { return Ok(()) };
                let done = self
                    .queue(Operation::Transfer { queue: name, from: SessionId(from), to: SessionId(*to) })
                    .is_some();
                prop_assert_eq!(done, from == *to || self.model.sessions.contains_key(to));
                if done && from != *to {
                    self.model.take_over(from, *to);
                    self.model.assign(revision);
                }
            }
            Step::Redrive(limit) => self.redrive(*limit, revision)?,
            Step::RedriveIds(indexes) => self.redrive_ids(indexes, revision)?,
            Step::Purge(in_flight) => {
                self.queue(Operation::Purge {
                    queue: name,
                    until: Revision(u64::MAX),
                    in_flight: *in_flight,
                })
                .unwrap();
                self.model
                    .messages
                    .retain(|message| !in_flight && matches!(message.state, State::Flight { .. }));
            }
            Step::Delete => {
                let deleted = self.queue(Operation::Delete(name));
                let length = self.model.messages.len() as u64;
                prop_assert_eq!(deleted, Some(Outcome::Moved { count: length, has_more: false }));
                self.model.messages.clear();
                self.model.totals = Totals { since: self.store.view().now().0, ..Totals::default() };
                self.model.active = None;
                self.model.paused = false;
                self.configure();
                self.model.assign(revision);
            }
            Step::Pause(is_paused) => {
                self.queue(Operation::Pause { queue: name, is_paused: *is_paused }).unwrap();
                self.model.paused = *is_paused;
                self.model.assign(revision);
            }
            Step::Tick(by) => {
                self.model.tick(*by, revision);
                self.apply(Action::Advance).unwrap();
            }
            Step::Restart => self.store = restart(&self.store),
        }
        self.model.prune();
        self.check()
    }

    fn configure(&mut self) {
        let config = Config {
            kind: Kind::Priority,
            visibility: Millis(VISIBILITY),
            max_deliveries: MAX_DELIVERIES,
            single_active: self.model.single,
            ..Config::default()
        };
        self.queue(Operation::Configure(QUEUE.into(), Some(config))).unwrap();
    }

    fn receive(
        &mut self,
        session: Option<u64>,
        max: u32,
        wait: bool,
        timed: bool,
        revision: u64,
    ) -> Result<(), TestCaseError> {
        let private = 1_000 + self.model.next_private;
        self.model.next_private += 1;
        let attach = match session {
            Some(session) => Attach::Session(SessionId(session)),
            None if wait => Attach::Private(open(private)),
            None => Attach::None,
        };
        let visibility = timed.then_some(Millis(VISIBILITY));
        let terms = QueueReceiveOptions {
            max,
            visibility,
            bound: session.is_some(),
            at_most_once: false,
            node: None,
        };
        let name: Option<Box<str>> = (max > 1).then(|| format!("worker-{private}").into());
        let receive =
            Receive { queue: QUEUE.into(), terms, attach, wait, acks: Vec::new(), owner: name.clone() };
        let outcome = self.queue(Operation::Receive(receive));
        let dead = session.is_some_and(|session| !self.model.sessions.contains_key(&session));
        if dead || (self.model.single && session.is_none()) {
            prop_assert!(outcome.is_none());
            return Ok(());
        }
        let mine = !self.model.single || self.model.active.is_none_or(|active| Some(active) == session);
        let now = self.model.departed(revision, session, timed);
        let ids = if mine {
            self.model.deliver(max, name.as_deref(), revision, |_| now.clone())
        } else {
            Vec::new()
        };
        if self.model.single && !ids.is_empty() {
            self.model.active = session;
        }
        match outcome.expect("not refused") {
            Outcome::Delivered(delivered) => {
                prop_assert!(!ids.is_empty() || !wait);
                self.delivered(&delivered.messages, &ids)?;
            }
            Outcome::Waiting { ticket, session: owner, .. } => {
                prop_assert!(ids.is_empty());
                prop_assert!(wait);
                prop_assert_eq!(owner.0, session.unwrap_or(private));
                if session.is_none() {
                    self.model.sessions.insert(private, true);
                }
                let waiter =
                    Waiter { ticket, session: owner.0, max, private: session.is_none(), timed, owner: name };
                self.model.line.push(waiter);
                self.model.assign(revision);
            }
            other => prop_assert!(false, "{:?}", other),
        }
        Ok(())
    }

    fn check(&self) -> Result<(), TestCaseError> {
        let view = self.store.view();
        let wanted = queue::MessageQuery { state: None, after: None, limit: 1_000 };
        let seen = queue::messages(view, QUEUE, &wanted);
        prop_assert_eq!(seen.len(), self.model.messages.len());
        for (item, message) in seen.iter().zip(&self.model.messages) {
            prop_assert_eq!(item.id, message.id);
            prop_assert_eq!(item.deliveries, message.deliveries);
            let same = match (&item.status, &message.state) {
                (MessageStatus::Ready | MessageStatus::Blocked, State::Ready) => true,
                (MessageStatus::Delayed { until, retry }, State::Delayed { until: at, retry: again }) => {
                    until.0 == *at && retry == again
                }
                (
                    MessageStatus::InFlight { until, session, delivery, assigned, .. },
                    State::Flight { delivery: of, until: at, session: who, ticket },
                ) => {
                    (delivery.0, until.map(|until| until.0), session.map(|id| id.0), *assigned)
                        == (*of, *at, *who, ticket.is_some())
                }
                _ => false,
            };
            let in_flight = matches!(message.state, State::Flight { .. });
            prop_assert_eq!(item.owner.as_ref(), message.owner.as_ref().filter(|_| in_flight));
            prop_assert!(same, "{:?} is not {:?}", item, message);
        }
        let count =
            |of: fn(&State) -> bool| self.model.messages.iter().filter(|m| of(&m.state)).count() as u64;
        if let Some(seen) = queue::read(view, QUEUE) {
            prop_assert_eq!(seen.ready + seen.blocked, count(|state| *state == State::Ready));
            prop_assert_eq!(seen.delayed, count(|state| matches!(state, State::Delayed { .. })));
            prop_assert_eq!(seen.in_flight, count(|state| matches!(state, State::Flight { .. })));
            prop_assert_eq!(seen.waiting, self.model.line.len() as u64);
            prop_assert_eq!(seen.consumer.map(|id| id.0), self.model.active);
            let queue::Totals { since, sent, acked, failed, dead } = seen.totals.unwrap();
            prop_assert_eq!(&Totals { since: since.0, sent, acked, failed, dead }, &self.model.totals);
        } else {
            prop_assert!(self.model.messages.is_empty());
            prop_assert!(self.model.line.is_empty());
        }
        let dead = queue::messages(view, "q.dead", &wanted);
        let dead: Vec<_> = dead.iter().map(|item| item.death.as_ref().unwrap().id).collect();
        prop_assert_eq!(
            &dead.iter().collect::<BTreeSet<_>>(),
            &self.model.dead.iter().map(|dead| &dead.id).collect::<BTreeSet<_>>()
        );
        prop_assert_eq!(dead.len(), self.model.dead.len(), "a dead letter twice");
        for waiter in &self.model.line {
            prop_assert_eq!(queue::receiver_state(view, QUEUE, waiter.ticket), ReceiverState::Waiting);
        }
        for (waiter, _) in &self.model.parcels {
            prop_assert_eq!(queue::receiver_state(view, QUEUE, waiter.ticket), ReceiverState::Assigned);
        }
        let alive: Vec<u64> = self.store.sessions().map(|session| session.id.0).collect();
        prop_assert_eq!(alive, self.model.sessions.keys().copied().collect::<Vec<_>>());
        Ok(())
    }

    /// Checks that no key remains after all clients have gone.
    fn clean_up(&mut self) -> Result<(), TestCaseError> {
        let ids: Vec<u64> = self.model.sessions.keys().copied().collect();
        let expiry = |id: &u64| Expiry { session: SessionId(*id), generation: 1 };
        self.apply(Action::Expire(ids.iter().map(expiry).collect())).unwrap();
        for name in ["q", "q.dead"] {
            self.queue(Operation::Purge { queue: name.into(), until: Revision(u64::MAX), in_flight: true })
                .unwrap();
        }
        self.queue(Operation::Configure(QUEUE.into(), None)).unwrap();
        prop_assert_eq!(self.store.view().scan(queue::RESOURCE_TYPE, &[]).count(), 0, "no ghosts");
        prop_assert_eq!(self.store.due(), None, "no timers");
        prop_assert_eq!(self.store.live_bytes(), 0);
        Ok(())
    }
}

proptest! {
    #![proptest_config(property::runs(200))]

    #[test]
    fn queue_agrees_with_the_model(steps in steps(), single in prop::bool::weighted(0.2)) {
        let model = Model { single, ..Model::default() };
        let store = Store::new(Box::new(Recipes), FeatureLevel::NEWEST);
        let mut run = Run { store, model, receipts: Vec::new(), acked: BTreeSet::new() };
        run.configure();
        for step in &steps {
            run.step(step)?;
        }
        run.clean_up()?;
    }
}
