//! Tracks when faults are active and when the cluster is healthy, and models the latency between clients and nodes.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::Instant;

use crate::dice::Dice;
use crate::story::{self, Time};

/// How long clients keep running after the faults have ended.
const AFTERWARDS: Duration = Duration::from_secs(2);

/// The fault and health history of a run.
pub struct Weather {
    dice: Dice,
    /// Until this time, some requests and responses are delayed by seconds.
    pub callers_suffer: Cell<Instant>,
    /// The number of active faults.
    pub faults: Cell<u32>,
    /// The number of faults that have started.
    pub faults_begun: Cell<u32>,
    /// The intervals in which the cluster was healthy. The last one may still be open.
    quiet: RefCell<Vec<(Time, Time)>>,
    calm_since: Cell<Option<Time>>,
}

impl Weather {
    pub fn new(dice: Dice) -> Self {
        let (faults, faults_begun, quiet, calm_since) = Default::default();
        Self { dice, callers_suffer: Cell::new(Instant::now()), faults, faults_begun, quiet, calm_since }
    }

    /// Generates the transit time of a request, a response or a disconnect.
    pub fn way(&self) -> Duration {
        let left = self.callers_suffer.get() - Instant::now();
        let is_held_up = !left.is_zero() && self.dice.chance(0.2);
        if is_held_up { self.dice.millis(0..=3000).min(left) } else { self.dice.millis(1..=2) }
    }

    /// Records that the cluster is healthy from now on.
    pub fn clear_up(&self) {
        self.quiet.borrow_mut().push((story::now(), Time::MAX));
    }

    /// Run a fault.
    pub async fn suffer(&self, fault: impl Future<Output = ()>) {
        if let Some((_, end)) = self.quiet.borrow_mut().last_mut() {
            *end = story::now().min(*end);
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
    pub fn calm_down(&self) {
        self.clear_up();
        self.calm_since.set(Some(story::now()));
    }

    pub fn is_calm(&self) -> bool {
        self.calm_since.get().is_some()
    }

    pub fn goes_on(&self) -> bool {
        self.calm_since.get().is_none_or(|since| story::now() < since + AFTERWARDS)
    }
}
