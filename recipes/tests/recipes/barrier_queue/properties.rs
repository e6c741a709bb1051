//! Property test of a barrier queue: random producers, compared with a model that is a list of generations.

use std::collections::{BTreeMap, VecDeque};

use coracle_recipes::losses::Family;
use coracle_recipes::queue::barrier::{
    BarrierQueueConfig, Control, ControlAction, DeliveryMode, Finalizer, OnBreak,
};
use coracle_recipes::queue::{
    self, BarrierMessageRole, Config, Kind, Message, Nack, Operation, Outcome, OwnItemState,
    QueueReceiveOptions, Receipt, Receipts, Receive, Send, Sent,
};
use coracle_recipes::{Outcome as AnyOutcome, Recipes};
use coracle_store::command::{Expiry, OpenSession};
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, Loader, Millis, Outcome as StoreOutcome, Principal,
    Revision, SessionId, Store, Timestamp,
};
use coracle_test_support::property;
use proptest::prelude::*;

use crate::barrier_queue::model::{Item, Model};
use crate::barrier_queue::steps::{SESSIONS, Step, steps};
use crate::driver::message;

use crate::driver::dismiss_all;

const QUEUE: &str = "b";

struct Run {
    store: Store,
    model: Model,
    now: u64,
    receipts: Vec<Receipt>,
    /// The generation and item ID of each send that named its generation.
    named_sends: Vec<(u64, u8)>,
}

impl Run {
    fn apply(&mut self, action: Action) -> Result<StoreOutcome, coracle_store::Rejection> {
        let command =
            Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
        let reply = self.store.apply(Timestamp(self.now), &command.encode());
        self.store.check_invariants().unwrap();
        reply.result
    }

    fn queue(&mut self, operation: Operation) -> Option<Outcome> {
        let action = Action::One(coracle_recipes::Operation::Queue(operation).encode());
        let StoreOutcome::Program(bytes) = self.apply(action).ok()? else { panic!("not a recipe's") };
        let AnyOutcome::Queue(outcome) = AnyOutcome::decode(&bytes).unwrap() else { panic!("not a queue's") };
        Some(outcome)
    }

    fn configure(&mut self) {
        let barrier = BarrierQueueConfig {
            size: Some(self.model.size),
            absent: vec!["9".into()],
            delivery: self.model.delivery,
            strict: self.model.strict,
            finalizer: (self.model.finalizer)
                .then_some(Finalizer { value: None, content_type: ContentType::Json }),
            ..BarrierQueueConfig::default()
        };
        let config = Config {
            kind: Kind::Barrier,
            visibility: Millis(3_600_000),
            barrier: Some(barrier),
            ..Config::default()
        };
        self.queue(Operation::Configure(QUEUE.into(), Some(config))).unwrap();
    }

    fn control(&mut self, act: ControlAction) -> Outcome {
        self.queue(Operation::Control(Control { queue: QUEUE.into(), token: None, act })).unwrap()
    }

    #[allow(clippy::too_many_lines, reason = "one arm a step")]
    fn step(&mut self, step: &Step) -> Result<(), TestCaseError> {
        let revision = self.store.revision().next().0;
        match step {
            Step::Open(id) => {
                let open = OpenSession::new(SessionId(*id), Millis(10_000));
                if self.apply(Action::One(coracle_store::Operation::OpenSession(open))).is_ok() {
                    self.model.sessions.push(*id);
                }
            }
            Step::Expire(ids) => {
                let expiry = |id: &u64| Expiry { session: SessionId(*id), generation: 1 };
                self.apply(Action::Expire(ids.iter().map(expiry).collect())).unwrap();
                self.model.sessions.retain(|id| !ids.contains(id));
                let gone = |item: &Item| item.session.is_some_and(|session| ids.contains(&session));
                self.model.filling.retain(|item| !gone(item));
                if self.model.delivery == DeliveryMode::Own {
                    for released in &mut self.model.released {
                        let before = released.items.len();
                        released.items.retain(|item| !gone(item));
                        released.counts[2] += (before - released.items.len()) as u64;
                    }
                }
                self.model.evaluate(revision);
            }
            Step::Put(names, session) => self.put(names, *session, None, revision)?,
            Step::PutForGeneration(name, session) => {
                if session.is_none_or(|session| self.model.sessions.contains(&session)) {
                    self.named_sends.push((self.model.number, *name));
                }
                self.put(&[Some(*name)], *session, Some(self.model.number), revision)?;
            }
            Step::Resend(n) => self.resend(*n, revision)?,
            Step::Receive(max) => self.receive(*max, revision)?,
            Step::Settle(n, fatal) => {
                let Some(receipt) = self.receipts.get(*n).copied() else { return Ok(()) };
                self.receipts.remove(*n);
                let receipts = Receipts { queue: QUEUE.into(), receipts: vec![receipt], all: true };
                let nack = Nack { fatal: true, ..Nack::default() };
                let operation =
                    if *fatal { Operation::Nack(receipts, nack) } else { Operation::Ack(receipts) };
                let settled = self.queue(operation).is_some();
                let item = self.model.settle(receipt.id, usize::from(*fatal));
                prop_assert_eq!(settled, item || (self.model.finalizer_flying), "{:?}", receipt);
                if !item {
                    self.model.finalizer_flying = false;
                    self.model.finalizers.pop_front();
                }
                self.model.dead += u64::from(*fatal && settled);
            }
            Step::SettleOwn(n) => {
                let all =
                    self.model.released.iter().flat_map(|released| {
                        released.items.iter().map(move |item| (item.id, released.revision))
                    });
                let Some((id, delivery)) = all.clone().nth(*n) else { return Ok(()) };
                let first = all.clone().next().map(|(id, _)| id);
                let waits = !self.model.finalizers.is_empty() && self.model.strict;
                let may = self.model.delivery == DeliveryMode::Own
                    && (!self.model.strict || (first == Some(id) && !waits));
                let receipt = Receipt { id, delivery: Revision(delivery) };
                let receipts = Receipts { queue: QUEUE.into(), receipts: vec![receipt], all: true };
                let settled = self.queue(Operation::Ack(receipts)).is_some();
                prop_assert_eq!(settled, may);
                if may {
                    self.model.settle(id, 0);
                }
            }
            Step::Remove(n) => {
                let released = self.model.released.iter().flat_map(|released| &released.items);
                let item = self.model.filling.iter().chain(released).nth(*n).map(|item| item.id);
                let Some(id) = item else { return Ok(()) };
                self.queue(Operation::Remove(QUEUE.into(), id)).unwrap();
                self.model.filling.retain(|item| item.id != id);
                self.model.settle(id, 2);
                self.receipts.retain(|receipt| receipt.id != id);
                self.model.evaluate(revision);
            }
            Step::Purge(in_flight) => {
                self.queue(Operation::Purge {
                    queue: QUEUE.into(),
                    until: Revision(u64::MAX),
                    in_flight: *in_flight,
                })
                .unwrap();
                self.model.purge(*in_flight);
                if *in_flight {
                    self.receipts.clear();
                }
            }
            Step::Delete => {
                let length = queue::read(self.store.view(), QUEUE).unwrap();
                let length = length.ready + length.held + length.in_flight + length.delayed;
                let deleted = self.queue(Operation::Delete(QUEUE.into()));
                prop_assert_eq!(deleted, Some(Outcome::Moved { count: length, has_more: false }));
                prop_assert_eq!(queue::read(self.store.view(), QUEUE), None);
                self.configure();
                self.model.filling.clear();
                self.model.released.clear();
                self.model.finalizers.clear();
                self.model.released_names.clear();
                self.named_sends.clear();
                self.model.number = self.store.revision().0;
                self.model.finalizer_flying = false;
                self.receipts.clear();
            }
            Step::Release => {
                self.control(ControlAction::Open);
                self.model.release(revision);
            }
            Step::Break(how) => {
                self.control(ControlAction::Break("".into(), Some(*how)));
                if !self.model.filling.is_empty() {
                    self.model.number += 1;
                    let ends = |item: &mut Item| item.is_bound || *how != OnBreak::CarryOver;
                    let ended = self.model.filling.extract_if(.., ends).count() as u64;
                    self.model.dead += u64::from(*how != OnBreak::Drop) * ended;
                    self.now += 1_000;
                    self.apply(Action::Advance).unwrap();
                }
                self.model.evaluate(revision);
            }
            Step::Resize(size) => {
                self.model.size = *size;
                self.configure();
                self.model.evaluate(revision);
            }
            Step::Advance => {
                self.now += 1_000;
                self.apply(Action::Advance).unwrap();
            }
            Step::Restart => {
                let mut loader = Loader::new(Box::new(Recipes));
                for row in self.store.rows() {
                    loader.row(row.table, &row.key, &row.value.expect("a row")).expect("rows of a store");
                }
                self.store = loader.finish().expect("a whole store");
            }
        }
        self.model.finish();
        self.check()
    }

    /// A resend after the end of its generation is a duplicate if its item was released, and is otherwise rejected.
    /// Neither changes anything.
    fn resend(&mut self, n: usize, revision: u64) -> Result<(), TestCaseError> {
        let Some((generation, name)) = self.named_sends.iter().rev().nth(n).copied() else { return Ok(()) };
        if generation == self.model.number {
            return self.put(&[Some(name)], None, Some(generation), revision);
        }
        let messages = vec![Message { item: Some(name.to_string().into()), ..message() }];
        let send = Send {
            queue: QUEUE.into(),
            messages,
            attach: Attach::None,
            generation: Some(generation),
            replaces: None,
        };
        let first = self.model.released_names.get(&(generation, name));
        let expected =
            first.map(|id| Sent { id: *id, duplicate: true, generation: Some(generation), session: None });
        prop_assert_eq!(self.queue(Operation::Send(send)), expected.map(|sent| Outcome::Sent(vec![sent])));
        prop_assert_eq!(self.store.revision().next().0, revision);
        Ok(())
    }

    fn put(
        &mut self,
        names: &[Option<u8>],
        session: Option<u64>,
        generation: Option<u64>,
        revision: u64,
    ) -> Result<(), TestCaseError> {
        let message =
            |name: &Option<u8>| Message { item: name.map(|name| name.to_string().into()), ..message() };
        let attach = session.map_or(Attach::None, |session| Attach::Session(SessionId(session)));
        let messages = names.iter().map(message).collect();
        let outcome = self.queue(Operation::Send(Send {
            queue: QUEUE.into(),
            messages,
            attach,
            generation,
            replaces: None,
        }));
        if session.is_some_and(|session| !self.model.sessions.contains(&session)) {
            prop_assert!(outcome.is_none());
            return Ok(());
        }
        let Some(Outcome::Sent(sent)) = outcome else { panic!("{outcome:?}") };
        for (name, sent) in names.iter().zip(sent) {
            prop_assert_eq!(sent.generation, Some(self.model.number));
            let known = self.model.filling.iter_mut().find(|item| name.is_some() && item.name == *name);
            prop_assert_eq!(sent.duplicate, known.is_some());
            if let Some(known) = known {
                prop_assert_eq!(known.id, sent.id);
                known.session = session;
                known.is_bound |= generation.is_some();
            } else {
                let is_bound = generation.is_some();
                let item = Item { id: sent.id, name: *name, session, is_bound, ordinal: 0, flying: false };
                self.model.filling.push(item);
                self.model.evaluate(revision);
            }
        }
        Ok(())
    }

    fn receive(&mut self, max: u32, revision: u64) -> Result<(), TestCaseError> {
        let terms =
            QueueReceiveOptions { max, visibility: None, bound: false, at_most_once: false, node: None };
        let receive = Receive {
            queue: QUEUE.into(),
            terms,
            attach: Attach::None,
            wait: false,
            acks: Vec::new(),
            owner: None,
        };
        let Some(Outcome::Delivered(delivered)) = self.queue(Operation::Receive(receive)) else {
            panic!("refused")
        };
        let mut messages = delivered.messages.into_iter();
        for _ in 0..max {
            let expected = self.model.next().map(|item| (item.id, item.ordinal));
            if let Some((id, ordinal)) = expected {
                let message = messages.next().expect("an item is ready");
                let place = message.generation_info.expect("a place");
                let front = self.model.released.front_mut().unwrap();
                prop_assert_eq!((message.id, place.role), (id, BarrierMessageRole::Item));
                prop_assert_eq!(
                    (place.generation, place.ordinal, place.size),
                    (front.number, Some(ordinal), front.size)
                );
                front.items.iter_mut().find(|item| item.id == id).unwrap().flying = true;
                self.receipts.push(Receipt { id, delivery: Revision(revision) });
            } else if let Some((number, counts)) = self.model.finalizers.front()
                && !self.model.finalizer_flying
            {
                let message = messages.next().expect("the finalizer is ready");
                let place = message.generation_info.expect("a place");
                prop_assert_eq!((place.role, place.generation), (BarrierMessageRole::Finalizer, *number));
                let counted: Vec<u64> =
                    message.headers[2..].iter().map(|header| header.value.parse().unwrap()).collect();
                prop_assert_eq!(&counted[..], &counts[..]);
                self.receipts.push(Receipt { id: message.id, delivery: Revision(revision) });
                self.model.finalizer_flying = true;
                // Finalizers of generations that end each alone are messages like others: one at a time is enough here.
                break;
            }
        }
        let rest: Vec<_> = messages.collect();
        for more in &rest {
            prop_assert!(!self.model.in_turn());
            prop_assert_eq!(more.generation_info.as_ref().unwrap().role, BarrierMessageRole::Finalizer);
            // Put it back as if it had not been asked for.
            let receipts = Receipts {
                queue: QUEUE.into(),
                receipts: vec![Receipt { id: more.id, delivery: more.delivery }],
                all: true,
            };
            self.queue(Operation::Nack(receipts, Nack { uncounted: true, ..Nack::default() })).unwrap();
        }
        Ok(())
    }

    fn check(&self) -> Result<(), TestCaseError> {
        let view = self.store.view();
        let progress = queue::progress(view, QUEUE).unwrap();
        prop_assert_eq!(progress.filling.live, self.model.filling.len() as u64, "items");
        prop_assert_eq!(progress.filling.number, self.model.number, "generation");
        if self.model.in_turn() && self.model.finalizers.is_empty() {
            let front = self
                .model
                .released
                .front()
                .map(|front| (front.number, front.items.len() as u64, front.counts));
            let seen =
                progress.draining.map(|seen| (seen.number, seen.live, [seen.acked, seen.dead, seen.dropped]));
            prop_assert_eq!(seen, front);
            prop_assert_eq!(progress.waiting, (self.model.released.len() as u64).saturating_sub(1));
        }
        for item in &self.model.filling {
            let own = OwnItemState::Filling {
                generation: self.model.number,
                items: self.model.filling.len() as u64,
            };
            prop_assert_eq!(queue::own_item_state(view, QUEUE, item.id), own);
        }
        for released in &self.model.released {
            for item in &released.items {
                let OwnItemState::Released { generation, ordinal, size, delivery, .. } =
                    queue::own_item_state(view, QUEUE, item.id)
                else {
                    prop_assert!(false, "not released: {:?}", item);
                    continue;
                };
                let expected = (released.number, item.ordinal, released.size, released.revision);
                prop_assert_eq!((generation, ordinal, size, delivery.0), expected);
            }
        }
        let seen = queue::read(view, QUEUE).unwrap();
        let items = self.model.released.iter().map(|released| released.items.len()).sum::<usize>();
        let all = items + self.model.filling.len() + self.model.finalizers.len();
        prop_assert_eq!(
            seen.ready + seen.held + seen.in_flight + seen.delayed,
            all as u64,
            "counts: {:?}",
            seen
        );
        prop_assert_eq!(seen.dead, self.model.dead);
        Ok(())
    }

    fn clean_up(&mut self) -> Result<(), TestCaseError> {
        let expiry = |id: u64| Expiry { session: SessionId(id), generation: 1 };
        self.apply(Action::Expire((1..=SESSIONS).map(expiry).collect())).unwrap();
        for _ in 0..100 {
            for name in [QUEUE, "b.dead"] {
                self.queue(Operation::Purge {
                    queue: name.into(),
                    until: Revision(u64::MAX),
                    in_flight: true,
                })
                .unwrap();
            }
            self.now += 1_000;
            self.apply(Action::Advance).unwrap();
        }
        self.queue(Operation::Configure(QUEUE.into(), None)).unwrap();
        self.apply(dismiss_all(Family::Queues)).unwrap();
        // The marker that invalidates the item IDs of a deleted queue outlasts them by one window.
        for _ in 0..2 {
            self.now += 15 * 24 * 3_600_000;
            self.apply(Action::Advance).unwrap();
        }
        prop_assert_eq!(self.store.view().scan(queue::RESOURCE_TYPE, &[]).count(), 0, "no ghosts");
        prop_assert_eq!(self.store.due(), None, "no timers");
        prop_assert_eq!(self.store.live_bytes(), 0);
        Ok(())
    }
}

proptest! {
    #![proptest_config(property::runs(300))]

    #[test]
    fn barrier_queue_agrees_with_the_model(
        steps in steps(),
        size in 1..6u64,
        delivery in prop_oneof![3 => Just(DeliveryMode::Work), 1 => Just(DeliveryMode::Own)],
        strict in prop::bool::weighted(0.3),
        finalizer in prop::bool::weighted(0.6),
    ) {
        let model = Model {
            delivery,
            strict,
            finalizer,
            size,
            number: 1,
            sessions: Vec::new(),
            filling: Vec::new(),
            released: VecDeque::new(),
            dead: 0,
            finalizers: VecDeque::new(),
            finalizer_flying: false,
            released_names: BTreeMap::new(),
        };
        let mut run = Run { store: Store::new(Box::new(Recipes), FeatureLevel::NEWEST), model, now: 1, receipts: Vec::new(), named_sends: Vec::new() };
        run.configure();
        for step in &steps {
            run.step(step)?;
        }
        run.clean_up()?;
    }
}
