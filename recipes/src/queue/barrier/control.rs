//! Decides when a barrier queue releases a generation: by its conditions, a control operation or a new configuration.

use coracle_store::limits::NAME_BYTES;
use coracle_store::{Cause, InjectedBug, Rejection as StoreRejection, Revision, Txn, Value};

use super::{
    BarrierQueueConfig, Control, ControlAction, ControlGuard, Generation, GenerationStage,
    MAX_FINALIZER_BYTES,
};
use crate::check_bounds;
use crate::queue::txn::QueueTxn;
use crate::queue::{Outcome, Rejection, check_queue, decoded, encoded};

pub(crate) fn control(txn: &mut Txn<'_>, request: Control) -> Result<Outcome, StoreRejection> {
    let Control { queue, token, act } = request;
    check_queue(&queue)?;
    let mut queue_txn = QueueTxn::open(txn, &queue);
    let Some(barrier) = queue_txn.config.barrier.clone() else {
        return Err(Rejection::WrongKind(queue_txn.config.kind, "signal, open now and break".into()).into());
    };
    check_guard(&queue_txn, barrier.guard.as_ref(), token)?;

    let slot = queue_txn.head.filling;
    let mut generation = queue_txn.generation(slot);
    let number = generation.number;
    let mut count = 0;
    match act {
        ControlAction::Signal(name) => {
            if !barrier.signals.contains(&name) {
                return Err(Rejection::SignalUnknown(name).into());
            }
            if !generation.signals.contains(&name) {
                generation.signals.push(name);
                queue_txn.save_generation(slot, &generation);
            }
            count = generation.live;
            queue_txn.release_if_ready();
        }
        ControlAction::Open if generation.live > 0 => {
            count = generation.live;
            queue_txn.release(slot, generation, "open");
        }
        ControlAction::Open => {}
        ControlAction::Break(reason, how) => {
            check_bounds("reason", reason.len(), 0, NAME_BYTES)?;
            if generation.live > 0 || !generation.signals.is_empty() {
                count = generation.live;
                queue_txn.break_generation(slot, generation, &reason, how.unwrap_or(barrier.on_break));
            }
        }
    }

    let released = queue_txn.released_just_now(slot);
    queue_txn.finish();
    Ok(Outcome::Controlled { generation: number, released, items: count })
}

/// Checks that the caller holds the queue's guard, if it has one.
fn check_guard(
    queue_txn: &QueueTxn<'_, '_>,
    guard: Option<&ControlGuard>,
    token: Option<Revision>,
) -> Result<(), StoreRejection> {
    let view = queue_txn.txn.view();
    let (claim, checked) = match guard {
        None => return Ok(()),
        Some(ControlGuard::Lock(name)) => {
            (format!("locks/{name}"), token.map(|token| crate::lock::check(view, name, token)))
        }
        Some(ControlGuard::Election(name)) => {
            (format!("elections/{name}"), token.map(|token| crate::election::check(view, name, token)))
        }
    };

    match checked {
        Some(Ok(())) => Ok(()),
        Some(Err(_)) | None => Err(Rejection::NotInCharge(claim.into()).into()),
    }
}

impl QueueTxn<'_, '_> {
    /// Releases the filling generation if its condition is met.
    pub fn release_if_ready(&mut self) {
        let slot = self.head.filling;
        let Some(generation) = self.stored_generation(slot) else { return };
        if generation.live > 0 && self.is_condition_met(slot, &generation) {
            self.release(slot, generation, "condition");
        }
    }

    fn is_condition_met(&self, slot: u64, generation: &Generation) -> bool {
        let barrier = self.barrier();
        let view = self.txn.view();

        let mut conditions = Vec::new();
        let items =
            if InjectedBug::WithdrawnItemCounts.is_on() { generation.arrivals } else { generation.live };
        conditions.extend(barrier.size.map(|size| items >= size));
        if self.head.declared > 0 {
            conditions.push(generation.missing == 0);
        }
        let absent = |id: &str| view.get(&self.keys.named_item(slot, id)).is_none();
        conditions.extend(barrier.absent.iter().map(|id| absent(id)));
        conditions.extend(barrier.signals.iter().map(|name| generation.signals.contains(name)));

        let holds = |holds: &bool| *holds;
        if barrier.any {
            conditions.iter().any(holds)
        } else {
            !conditions.is_empty() && conditions.iter().all(holds)
        }
    }

    /// Returns whether all generations except the filling one are done.
    pub fn is_drained(&self) -> bool {
        let mut generations = self.txn.view().with_prefix(self.keys.generations());
        generations.all(|(_, record)| decoded::<Generation>(&record.value).stage == GenerationStage::Filling)
    }

    /// Stores the large fields of a barrier configuration, and updates the filling generation to match.
    pub fn set_barrier(&mut self, barrier: Option<&BarrierQueueConfig>) -> Result<(), StoreRejection> {
        let before: Vec<_> =
            self.txn.view().with_prefix(self.keys.all_declared()).map(|(key, _)| key.clone()).collect();

        let Some(barrier) = barrier else {
            for key in before {
                self.delete(&key);
            }
            self.delete(&self.keys.finalizer());
            let slot = self.head.filling;
            self.delete(&self.keys.generation(slot));
            self.head.declared = 0;
            // One entry can release many generations, so the revision may not have reached their numbers yet.
            let next = self.head.generation + 1;
            let is_ahead = self.txn.level().never_reuses_generations() && next > self.txn.revision().0;
            self.head.generation = if is_ahead { next } else { 0 };
            self.head.front = 0;
            self.head.filling = 0;
            return Ok(());
        };

        let request: std::collections::BTreeSet<_> =
            barrier.contains.iter().map(|id| self.keys.declared(id)).collect();
        for key in before.iter().filter(|key| !request.contains(*key)) {
            self.txn.delete(key, Cause::Command);
        }
        self.head.declared = request.len() as u64;
        for key in request {
            if self.txn.get(&key).is_none() {
                self.put(key, Value::from(&[][..]));
            }
        }

        match &barrier.finalizer {
            Some(finalizer) => {
                let bytes = finalizer.value.as_ref().map_or(0, |value| value.len());
                check_bounds("finalizer", bytes, 0, MAX_FINALIZER_BYTES)?;
                self.put(self.keys.finalizer(), encoded(finalizer));
            }
            None => {
                self.delete(&self.keys.finalizer());
            }
        }

        let slot = self.head.filling;
        if let Some(mut generation) = self.stored_generation(slot) {
            let present = |id: &str| self.txn.get(&self.keys.named_item(slot, id)).is_some();
            let there = barrier.contains.iter().filter(|id| present(id)).count() as u64;
            generation.missing = self.head.declared - there;
            generation.signals.retain(|name| barrier.signals.contains(name));
            self.start_deadline(slot, &mut generation);
            self.save_generation(slot, &generation);
        }

        Ok(())
    }
}
