//! Replays the log against the queue model. Replies, deliveries, removals and counts must all match.

use std::collections::BTreeSet;

use coracle_recipes::queue::{
    Config, Delivery, Message, MessageId, Operation, Outcome, Receipt, Receive, Sent, Statistics, Ticket,
};
use coracle_store::{Attach, Revision};

use super::NAME;
use super::model::{Model, Receiver, State};
use crate::ledger::Entry;
use crate::load::messaging::{CALL_TIMEOUT, Queue, advances, ended, is_taken_back, on_queue};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, Violation, ensure};

/// A queue's statistics at a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counts {
    at: Revision,
    ready: u64,
    blocked: u64,
    delayed: u64,
    in_flight: u64,
    dead: u64,
    waiting: u64,
}

impl Counts {
    pub fn shown(at: Revision, observed: &Statistics) -> Self {
        let Statistics { ready, blocked, delayed, in_flight, dead, waiting, .. } = *observed;
        Self { at, ready, blocked, delayed, in_flight, dead, waiting }
    }

    fn of(model: &Model) -> Self {
        let count = |wanted: fn(State) -> bool| model.those(wanted).len() as u64;
        let ready = model.ready().len() as u64;
        Self {
            at: model.revision,
            ready,
            blocked: count(|state| state == State::Ready) - ready,
            delayed: count(|state| matches!(state, State::Delayed(_) | State::BackingOff(_))),
            in_flight: count(|state| state.delivery().is_some()),
            dead: model.dead.len() as u64,
            waiting: model.line.len() as u64,
        }
    }
}

/// The state of a replay of the log against the model.
pub struct Replay<'a> {
    scene: &'a LoadContext,
    queue: Queue,
    model: Model,
}

impl<'a> Replay<'a> {
    /// Replays the whole log and returns the final model.
    pub fn run(
        scene: &'a LoadContext,
        queue: Queue,
        config: Config,
        observations: &[Counts],
    ) -> Result<Model, Violation> {
        let mut replay = Self { scene, queue, model: Model::default() };
        replay.model.config = config;
        for entry in &scene.ledger().entries {
            replay.apply(entry).map_err(|violation| violation.during(entry))?;
            for observed in observations.iter().filter(|it| it.at == entry.revision) {
                let expected = Counts::of(&replay.model);
                ensure!(
                    *observed == expected,
                    "Q8",
                    NAME,
                    "the queue reported {observed:?}, expected {expected:?}"
                );
            }
        }
        Ok(replay.model)
    }

    fn apply(&mut self, entry: &Entry) -> Verdict {
        let model = &mut self.model;
        model.now = entry.time;
        model.revision = entry.revision;
        if let Some((operation, outcome)) = on_queue(entry, NAME) {
            self.operate(operation, outcome)?;
        } else if advances(entry) {
            self.has_no_ghost(entry)?;
            self.model.advance();
        }
        let model = &mut self.model;
        for (session, was_closed) in ended(entry) {
            model.end(session, was_closed);
        }
        model.assign();

        let expected = BTreeSet::from_iter(model.those(|state| state.delivery() == Some(entry.revision)));
        let handed = self.queue.messages(entry, "received");
        if let Some(id) = handed.difference(&expected).next() {
            return Err(self.out_of_turn(*id));
        }
        ensure!(
            entry.change.is_none() || handed == expected,
            "Q5",
            NAME,
            "waiting receivers were not assigned {expected:?}"
        );
        for id in self.queue.messages(entry, "removed") {
            ensure!(!model.messages.contains_key(&id), "Q1", NAME, "{id} was removed before it was finished");
        }
        let late =
            model.overdue().filter(|_| self.scene.was_quiet(entry.at.saturating_sub(CALL_TIMEOUT), entry.at));
        ensure!(
            late.is_none_or(|late| late < CALL_TIMEOUT),
            "Q5",
            NAME,
            "a delay or visibility timeout is overdue by {late:?}"
        );
        Ok(())
    }

    /// Checks that in a healthy cluster a receiver collects its messages in time or leaves the wait queue.
    fn has_no_ghost(&self, entry: &Entry) -> Verdict {
        let ledger = self.scene.ledger();
        let late = self.model.called.iter().filter(|(_, (_, until))| *until <= entry.time);
        for joined in late.filter_map(|(ticket, _)| ledger.entry_of_revision(ticket.revision)) {
            ensure!(
                !is_taken_back(self.scene, joined, entry.at),
                "Q5",
                NAME,
                "the receiver that joined at {:?} did not collect its message",
                joined.at
            );
        }
        Ok(())
    }

    fn operate(&mut self, operation: Operation, outcome: Option<Outcome>) -> Verdict {
        let model = &mut self.model;
        match (operation, outcome) {
            (Operation::Send(it), Some(Outcome::Sent(sent))) => self.send(it.messages, &sent)?,
            (Operation::Send(it), None) => {
                let mut trial = model.clone();
                let revision = Revision(u64::MAX);
                let fits = |(number, it)| {
                    trial.original(&it).is_some() || trial.add(MessageId { revision, number }, it)
                };
                ensure!(
                    !(0..).zip(it.messages).all(fits),
                    "Q8",
                    NAME,
                    "a send was rejected although the queue had capacity"
                );
                self.scene.count("queues: rejected as full");
            }
            (Operation::Receive(wanted), Some(Outcome::Delivered(got))) => {
                self.receive(&wanted, &got.acked, &got.messages, None)?;
            }
            (Operation::Receive(wanted), Some(Outcome::Waiting { ticket, acked, .. })) => {
                self.receive(&wanted, &acked, &[], Some(ticket))?;
            }
            (Operation::Collect(_, ticket), Some(Outcome::Delivered(got)))
                if model.called.contains_key(&ticket) =>
            {
                let mut assigned = model.assigned(ticket);
                let (receiver, _) = model.called[&ticket];
                model.called.remove(&ticket);

                for delivery in &got.messages {
                    let at = assigned
                        .iter()
                        .position(|id| *id == delivery.id)
                        .ok_or_else(|| self.out_of_turn(delivery.id))?;
                    assigned.remove(at);
                    self.deliver(delivery, receiver)?;
                    self.scene.count("queues: delivered after a wait");
                }
                ensure!(
                    assigned.is_empty(),
                    "Q1",
                    NAME,
                    "a receiver collected its messages without {assigned:?}"
                );
            }
            (Operation::Collect(_, ticket), None | Some(Outcome::Waiting { .. }))
                if !model.called.contains_key(&ticket) => {}
            (Operation::Leave(_, ticket), Some(_)) => model.leave(ticket),
            (Operation::Ack(it), Some(Outcome::Settled { were_current, .. })) => {
                self.settle(&it.receipts, &were_current, Model::finish)?;
            }
            (Operation::Nack(it, how), Some(Outcome::Settled { were_current, .. })) => {
                self.settle(&it.receipts, &were_current, |model, id| model.fail(id, &how))?;
            }
            (Operation::Renew(it, span), Some(Outcome::Settled { were_current, .. })) => {
                self.settle(&it.receipts, &were_current, |model, id| model.renew(id, span))?;
            }
            (Operation::Pause { is_paused, .. }, Some(_)) => model.config.paused = is_paused,
            (Operation::Purge { until, in_flight, .. }, Some(_)) => {
                model
                    .messages
                    .retain(|id, it| id.revision > until || (it.state.delivery().is_some() && !in_flight));
            }
            (operation, outcome) => {
                return Err(Violation::new(
                    "Q1",
                    NAME,
                    format_args!("{operation:?} had the unexpected outcome {outcome:?}"),
                ));
            }
        }
        Ok(())
    }

    fn send(&mut self, messages: Vec<Message>, sent: &[Sent]) -> Verdict {
        for (message, sent) in messages.into_iter().zip(sent) {
            let original = self.model.original(&message);
            ensure!(
                original == sent.duplicate.then_some(sent.id),
                "Q1",
                NAME,
                "{:?} is a duplicate of {original:?} in the model, but the reply was {sent:?}",
                message.value
            );
            ensure!(
                sent.duplicate || self.model.add(sent.id, message),
                "Q8",
                NAME,
                "the full queue accepted {}",
                sent.id
            );
            self.scene.count(if sent.duplicate { "queues: duplicates" } else { "queues: sent" });
        }
        Ok(())
    }

    fn receive(
        &mut self,
        wanted: &Receive,
        acked: &[bool],
        got: &[Delivery],
        ticket: Option<Ticket>,
    ) -> Verdict {
        self.settle(&wanted.acks, acked, Model::finish)?;
        self.model.assign();

        let session = match &wanted.attach {
            Attach::Session(id) => Some(*id),
            Attach::Private(open) => Some(open.id),
            Attach::None | Attach::Keep => None,
        };
        let receiver = Receiver { session, terms: wanted.terms };
        for delivery in got {
            if self.model.take(receiver) != Some(delivery.id) {
                return Err(self.out_of_turn(delivery.id));
            }
            self.deliver(delivery, receiver)?;
        }

        if got.len() < wanted.terms.max as usize {
            let ready = self.model.take(receiver);
            ensure!(ready.is_none(), "Q5", NAME, "a receiver had capacity but did not get {ready:?}");
        }
        self.model.line.extend(ticket.map(|ticket| (ticket, receiver)));
        Ok(())
    }

    fn deliver(&mut self, got: &Delivery, Receiver { session, terms }: Receiver) -> Verdict {
        let model = &mut self.model;
        let id = got.id;
        let visibility = terms.visibility.or((!terms.bound).then_some(model.config.visibility));
        let until = visibility.filter(|_| !terms.at_most_once).map(|span| model.now.after(span));

        let kept = model.kept(id);
        ensure!(
            got.value == kept.sent.value,
            "Q2",
            NAME,
            "{id} was sent as {:?} but delivered as {:?}",
            kept.sent.value,
            got.value
        );
        ensure!(
            got.until == until,
            "Q4",
            NAME,
            "{id} is invisible until {:?}, expected {until:?}",
            got.until
        );
        ensure!(
            got.deliveries == kept.deliveries,
            "Q5",
            NAME,
            "delivery {} of {id} was counted as {}",
            kept.deliveries,
            got.deliveries
        );

        kept.state =
            State::InFlight { delivery: got.delivery, until, session: session.filter(|_| terms.bound) };
        if terms.at_most_once {
            model.finish(id);
        }
        self.scene.count(if got.deliveries > 1 { "queues: delivered again" } else { "queues: delivered" });
        Ok(())
    }

    fn settle(
        &mut self,
        receipts: &[Receipt],
        current: &[bool],
        effect: impl Fn(&mut Model, MessageId),
    ) -> Verdict {
        for (&receipt, &is_taken) in receipts.iter().zip(current) {
            if self.model.is_current(receipt) {
                ensure!(is_taken, "Q4", NAME, "{receipt:?} was rejected before its delivery ended");
                effect(&mut self.model, receipt.id);
            } else {
                ensure!(!is_taken, "Q7", NAME, "{receipt:?} was accepted after its delivery ended");
                self.scene.count("queues: stale receipts");
            }
        }
        Ok(())
    }

    /// The violation caused by delivering this message now.
    fn out_of_turn(&self, id: MessageId) -> Violation {
        let (rule, why) = match self.model.messages.get(&id).map(|it| it.state) {
            None => ("Q3", "after it was finished"),
            Some(State::Assigned { .. } | State::InFlight { .. }) => ("Q4", "while another receiver held it"),
            Some(State::Delayed(_) | State::BackingOff(_)) => ("Q7", "before its delay ended"),
            Some(State::Ready) if self.model.ready().contains(&id) => ("Q6", "out of order"),
            Some(State::Ready) => ("Q6", "ahead of another message of its group"),
        };
        Violation::new(rule, NAME, format_args!("{id} was delivered {why}"))
    }
}
