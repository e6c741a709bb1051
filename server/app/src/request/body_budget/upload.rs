//! Reserves the memory of a request's body, first as it arrives and then for what it is decoded into.

use std::sync::Arc;

use super::{BodyBudget, COPIES, SMALL};
use crate::request::client_memory::{MemoryCharge, Purpose, REQUEST_BYTES};

/// A request's own charge covers a body that takes this much memory.
const INCLUDED_BYTES: usize = 1024;

/// The size of a request's body.
#[derive(Debug, Clone, Copy, Default)]
pub struct BodySize {
    /// The bytes that have arrived, or are announced.
    pub length: usize,
    /// The bytes of the structures that it is decoded into, without the values in them.
    pub decoded: usize,
}

impl BodySize {
    fn memory(self) -> usize {
        self.length * COPIES + self.decoded
    }

    /// The bytes that count against `--max-unsent`.
    fn in_transit(self) -> usize {
        if self.length > SMALL { self.length } else { 0 }
    }
}

/// The memory reserved for a request's body. It is released on drop.
#[derive(Default)]
pub struct BudgetReservation {
    /// The budget, and the bytes of a large body in it.
    in_transit: Option<(Arc<BodyBudget>, usize)>,
    charge: Option<MemoryCharge>,
    is_queued: bool,
    is_urgent: bool,
    is_renewal: bool,
}

impl BudgetReservation {
    /// Marks a request that load limits do not apply to. A small body is then never refused.
    pub fn mark_urgent(&mut self) {
        self.is_urgent = true;
    }

    /// Marks a request whose large body competes only with other renewals, so that uploads cost nobody a lock.
    pub fn mark_renewal(&mut self) {
        self.is_renewal = true;
    }

    /// Adds the request itself, because it has to wait for admission. Returns false if it does not fit.
    pub fn enqueue(&mut self, budget: &Arc<BodyBudget>, size: BodySize) -> bool {
        self.is_queued = true;
        self.resize(budget, size)
    }

    /// Makes this the reservation of a body of `size`. Returns false if that does not fit.
    pub fn resize(&mut self, budget: &Arc<BodyBudget>, size: BodySize) -> bool {
        self.count_in_transit(budget, size.in_transit()) && self.count_memory(budget, size.memory())
    }

    /// Adds memory that the handler needs for the body. Returns false if that does not fit.
    pub fn grow(&mut self, budget: &BodyBudget, bytes: usize) -> bool {
        self.count_memory(budget, self.charge.as_ref().map_or(0, MemoryCharge::bytes) + bytes)
    }

    pub fn release(&mut self) {
        if let Some((budget, bytes)) = self.in_transit.take() {
            budget.lock().uploads -= bytes;
        }
        self.charge = None;
        self.is_queued = false;
    }

    fn count_in_transit(&mut self, budget: &Arc<BodyBudget>, bytes: usize) -> bool {
        let own = self.in_transit.as_ref().map_or(0, |(_, own)| *own);
        if bytes <= own {
            return true;
        }

        let fits = budget.reserve_upload(bytes - own, own);
        if fits {
            self.in_transit = Some((budget.clone(), bytes));
        }
        fits
    }

    fn count_memory(&mut self, budget: &BodyBudget, body_bytes: usize) -> bool {
        let bytes = body_bytes + if self.is_queued { REQUEST_BYTES } else { 0 };
        if bytes <= self.charge.as_ref().map_or(INCLUDED_BYTES, MemoryCharge::bytes) {
            return true;
        }

        let memory = &budget.memory;
        let own = |purpose| self.charge.as_ref().map_or(0, |charge| charge.bytes_for(purpose));
        let fits = |purpose| memory.has_room(purpose, bytes - own(purpose));
        // A queue must leave the memory of requests to those that it waits for.
        let is_small = bytes <= SMALL && !self.is_queued;
        let large = if self.is_renewal { Purpose::Renewals } else { Purpose::Uploads };
        let purpose = if is_small && (self.is_urgent || fits(Purpose::Requests)) {
            Purpose::Requests
        } else if fits(large) || memory.used(large) == own(large) {
            large
        } else {
            return false;
        };

        self.charge = Some(memory.charge(purpose, bytes));
        true
    }
}

impl Drop for BudgetReservation {
    fn drop(&mut self) {
        self.release();
    }
}
