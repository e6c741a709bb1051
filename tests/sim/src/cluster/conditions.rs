//! Tracks when faults are active and when the cluster is healthy, and models the latency between clients and nodes.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::Instant;

use crate::rng::SeededRng;
use crate::trace::{self, Time};

/// How long clients keep running after the faults have ended.
const RUN_AFTER_FAULTS: Duration = Duration::from_secs(2);

/// The fault and health history of a run.
pub struct Conditions {
    rng: SeededRng,
    /// Until this time, some requests and responses are delayed by seconds.
    pub slow_clients_until: Cell<Instant>,
    /// The number of active faults.
    pub faults: Cell<u32>,
    /// The number of faults that have started.
    pub faults_begun: Cell<u32>,
    /// Whether the fault that sets all clocks has begun. A run has it once.
    pub sets_clocks: Cell<bool>,
    /// The intervals in which the cluster was healthy. The last one may still be open.
    quiet: RefCell<Vec<(Time, Time)>>,
    calm_since: Cell<Option<Time>>,
}

impl Conditions {
    pub fn new(rng: SeededRng) -> Self {
        let (faults, faults_begun, sets_clocks, quiet, calm_since) = Default::default();
        Self {
            rng,
            slow_clients_until: Cell::new(Instant::now()),
            faults,
            faults_begun,
            sets_clocks,
            quiet,
            calm_since,
        }
    }

    /// Generates the transit time of a request, a response or a disconnect.
    pub fn client_latency(&self) -> Duration {
        let left = self.slow_clients_until.get() - Instant::now();
        let is_held_up = !left.is_zero() && self.rng.chance(0.2);
        if is_held_up { self.rng.millis(0..=3000).min(left) } else { self.rng.millis(1..=2) }
    }

    /// Records that the cluster is healthy from now on.
    pub fn mark_healthy(&self) {
        self.quiet.borrow_mut().push((trace::now(), Time::MAX));
    }

    /// Run a fault.
    pub async fn run_fault(&self, fault: impl Future<Output = ()>) {
        if let Some((_, end)) = self.quiet.borrow_mut().last_mut() {
            *end = trace::now().min(*end);
        }
        self.faults.update(|faults| faults + 1);
        self.faults_begun.update(|faults| faults + 1);
        fault.await;
        self.faults.update(|faults| faults - 1);
    }

    pub fn was_quiet(&self, from: Time, to: Time) -> bool {
        self.quiet.borrow().iter().any(|(begin, end)| *begin <= from && to < *end)
    }

    /// Records that the cluster is healthy and that no more faults will follow.
    pub fn end_faults(&self) {
        self.mark_healthy();
        self.calm_since.set(Some(trace::now()));
    }

    pub fn is_calm(&self) -> bool {
        self.calm_since.get().is_some()
    }

    pub fn is_running(&self) -> bool {
        self.calm_since.get().is_none_or(|since| trace::now() < since + RUN_AFTER_FAULTS)
    }
}
