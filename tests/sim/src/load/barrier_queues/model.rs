//! Models a barrier queue as a list of generations. The log must release the same generations, and work must follow
//! their order.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use coracle_recipes::queue::barrier::{BarrierQueueConfig, ControlAction, DeliveryMode, OnBreak};
use coracle_recipes::queue::{
    BarrierMessageRole, Delivery, Message, MessageId, Operation, Outcome, Receipt, Sent,
};
use coracle_recipes::topic::Settle;
use coracle_store::{Revision, SessionId, Timestamp, Value};

use super::NAME;
use crate::ledger::Entry;
use crate::load::messaging::{Queue, Source, advances, described, ended, on_queue};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, Violation, ensure};

/// The position of an item, as reported to a client.
#[derive(Debug, Clone, Copy)]
pub struct ItemPosition {
    pub id: MessageId,
    pub generation: u64,
    pub ordinal: u64,
    pub size: u64,
}

struct Item {
    id: MessageId,
    sent: Message,
    session: Option<SessionId>,
}

/// A message for workers. The id of a batch or a finalizer is known once it is delivered.
#[derive(Debug)]
struct Task {
    generation: u64,
    released: Revision,
    role: BarrierMessageRole,
    id: Option<MessageId>,
    was_assigned: bool,
}

#[derive(Default)]
pub struct Model {
    barrier: BarrierQueueConfig,
    /// Whether a send has reported the first generation's number.
    is_numbered: bool,
    /// The number of the generation being filled. The next three fields also describe that generation.
    number: u64,
    items: Vec<Item>,
    is_signalled: bool,
    since: Option<Timestamp>,
    released: BTreeMap<u64, Vec<Item>>,
    /// The unacknowledged tasks, in order.
    tasks: Vec<Task>,
    /// The receipt that acknowledged each batch, and its generation.
    batches: Vec<(Receipt, u64)>,
}

impl Model {
    pub fn replay(
        load_context: &LoadContext,
        queue: Queue,
        barrier: BarrierQueueConfig,
    ) -> Result<Self, Violation> {
        let mut model = Self { barrier, ..Self::default() };
        for entry in &load_context.ledger().entries {
            model
                .gather(entry)
                .and_then(|()| model.work(queue, entry))
                .map_err(|violation| violation.during(entry))?;
        }
        model.released.keys().for_each(|_| load_context.count("barrier queues: released"));
        Ok(model)
    }

    /// Applies an entry to the generation being filled.
    fn gather(&mut self, entry: &Entry) -> Verdict {
        let mut act = None;
        match on_queue(entry, NAME) {
            Some((Operation::Send(mut it), Some(Outcome::Sent(sent)))) => {
                self.arrive(it.messages.remove(0), sent[0])?;
            }
            Some((Operation::Control(control), Some(_))) => act = Some(control.act),
            _ => {}
        }
        for (session, _) in ended(entry) {
            self.items.retain(|item| item.session != Some(session));
        }

        if let Some((deadline, since)) = self.barrier.deadline.zip(self.since)
            && advances(entry)
            && since.after(deadline.after) <= entry.time
        {
            act = Some(if deadline.breaks {
                ControlAction::Break("".into(), None)
            } else {
                ControlAction::Open
            });
        }

        match act {
            Some(ControlAction::Signal(_)) => self.is_signalled = true,
            Some(ControlAction::Break(..)) if self.is_signalled || !self.items.is_empty() => {
                self.items.retain(|_| self.barrier.on_break == OnBreak::CarryOver);
                self.begin_next();
            }
            _ => {}
        }

        let is_released = described(entry, "released").any(|it| it.name == NAME);
        if !self.items.is_empty() && (act == Some(ControlAction::Open) || self.holds()) {
            ensure!(is_released, "B2", NAME, "generation {} is complete but was not released", self.number);
            self.release(entry.revision);
        } else {
            ensure!(
                !is_released,
                "B1",
                NAME,
                "generation {} was released before it was complete",
                self.number
            );
        }

        self.since = self.items.first().and(self.since.or(Some(entry.time)));
        Ok(())
    }

    fn arrive(&mut self, message: Message, sent: Sent) -> Verdict {
        let known = self.items.iter_mut().find(|it| message.item.is_some() && it.sent.item == message.item);
        if !std::mem::replace(&mut self.is_numbered, true) {
            self.number = sent.generation.unwrap_or_default();
        }
        let expected = (Some(self.number), known.as_ref().map(|it| it.id));
        let reported = (sent.generation, sent.duplicate.then_some(sent.id));
        ensure!(
            reported == expected,
            "B1",
            NAME,
            "the send of {:?} reported (generation, duplicate of) {reported:?}, expected {expected:?}",
            message.value
        );
        match known {
            Some(known) => known.session = sent.session,
            None => self.items.push(Item { id: sent.id, sent: message, session: sent.session }),
        }
        Ok(())
    }

    fn holds(&self) -> bool {
        let BarrierQueueConfig { any, size, contains, absent, signals, .. } = &self.barrier;
        let is_there = |name: &str| self.items.iter().any(|it| it.sent.item.as_deref() == Some(name));
        let mut conditions = Vec::from_iter(size.map(|size| self.items.len() as u64 >= size));
        conditions.extend(contains.first().map(|_| contains.iter().all(|name| is_there(name))));
        conditions.extend(absent.iter().map(|name| !is_there(name)));
        conditions.extend(signals.first().map(|_| self.is_signalled));
        if *any { conditions.contains(&true) } else { !conditions.contains(&false) }
    }

    fn release(&mut self, released: Revision) {
        let task = |role, id| Task { generation: self.number, released, role, id, was_assigned: false };
        match self.barrier.delivery {
            DeliveryMode::Work => {
                self.tasks
                    .extend(self.items.iter().map(|item| task(BarrierMessageRole::Item, Some(item.id))));
            }
            DeliveryMode::Batch => self.tasks.push(task(BarrierMessageRole::Batch, None)),
            DeliveryMode::Own | DeliveryMode::Broadcast => {}
        }
        self.tasks.extend(self.barrier.finalizer.as_ref().map(|_| task(BarrierMessageRole::Finalizer, None)));
        self.released.insert(self.number, take(&mut self.items));
        self.begin_next();
    }

    fn begin_next(&mut self) {
        self.number += 1;
        self.is_signalled = false;
        self.since = None;
    }

    /// Applies an entry to the released generations.
    fn work(&mut self, queue: Queue, entry: &Entry) -> Verdict {
        let acks =
            queue.logged(entry).filter(|it| it.how == Settle::Ack).into_iter().flat_map(|it| it.receipts);
        for (receipt, _) in acks.filter(|(_, was_current)| *was_current) {
            let task = self.tasks.remove(self.task(receipt.id)?);
            self.batches
                .extend((task.role == BarrierMessageRole::Batch).then_some((receipt, task.generation)));
        }
        self.assign(queue.messages(entry, "received"))?;
        match on_queue(entry, NAME) {
            Some((_, Some(Outcome::Delivered(got)))) => {
                got.messages.iter().try_for_each(|it| self.deliver(it))
            }
            _ => Ok(()),
        }
    }

    fn task(&self, id: MessageId) -> Result<usize, Violation> {
        let at = self.tasks.iter().position(|task| task.id == Some(id));
        at.ok_or_else(|| {
            Violation::new(
                "B1",
                NAME,
                format_args!("a worker holds {id}, which is unreleased or already finished"),
            )
        })
    }

    /// Checks that concurrently delivered items belong to one generation, and that none has overtaken another.
    fn assign(&mut self, ids: BTreeSet<MessageId>) -> Verdict {
        for id in ids {
            if let Some(first) = self.tasks.first_mut() {
                first.id.get_or_insert(id);
            }
            let at = self.task(id)?;
            let is_beside = |it: &Task| {
                !self.barrier.strict && it.was_assigned && it.generation == self.tasks[at].generation
            };
            let ahead = self.tasks[..at].iter().find(|it| !is_beside(it));
            ensure!(ahead.is_none(), "B2", NAME, "{id} was assigned before {ahead:?}");
            self.tasks[at].was_assigned = true;
        }
        Ok(())
    }

    fn deliver(&self, Delivery { id, generation_info: place, value, .. }: &Delivery) -> Verdict {
        let Task { generation, role, .. } = self.tasks[self.task(*id)?];
        let items = &self.released[&generation];
        let item = (0..).zip(items).find(|(_, it)| it.id == *id && it.sent.value == *value);
        let expected = (role, generation, item.map(|(ordinal, _)| ordinal), items.len() as u64);
        let reported = place.as_ref().map(|it| (it.role, it.generation, it.ordinal, it.size));
        ensure!(
            reported == Some(expected),
            "B2",
            NAME,
            "{value:?} was delivered as {place:?}, expected {expected:?}"
        );
        Ok(())
    }

    pub fn check(&self, place: ItemPosition) -> Verdict {
        let items = self.released.get(&place.generation).map_or(&[][..], Vec::as_slice);
        let is_there = (0..).zip(items).any(|(ordinal, it)| (ordinal, it.id) == (place.ordinal, place.id));
        let bodies = self.bodies(place.generation);
        ensure!(
            is_there && items.len() as u64 == place.size,
            "B2",
            NAME,
            "a producer received {place:?}, but the generation contains {bodies:?}"
        );
        Ok(())
    }

    pub fn bodies(&self, generation: u64) -> Vec<Value> {
        self.released.get(&generation).into_iter().flatten().map(|item| item.sent.value.clone()).collect()
    }

    /// The generation whose batch was acknowledged with this receipt.
    pub fn finished_by(&self, receipt: Receipt) -> Option<u64> {
        self.batches.iter().find(|it| it.0 == receipt).map(|it| it.1)
    }

    /// Checks that everything released up to `revision` has been acknowledged.
    pub fn has_finished(&self, revision: Revision) -> Verdict {
        let left = self.tasks.iter().find(|task| task.released <= revision);
        ensure!(left.is_none(), "B2", NAME, "the queue is empty, but {left:?} was never acknowledged");
        Ok(())
    }
}
