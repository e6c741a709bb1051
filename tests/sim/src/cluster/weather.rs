//! When there is trouble and when calm, and what the way between callers and nodes is like.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::Instant;

use crate::dice::Dice;
use crate::story::{self, Time};

/// For so long callers go on in the calm.
const AFTERWARDS: Duration = Duration::from_secs(2);

/// See the module.
pub struct Weather {
    dice: Dice,
    /// Until then some requests and answers take seconds.
    pub callers_suffer: Cell<Instant>,
    /// How many are under way.
    pub faults: Cell<u32>,
    /// How many have begun.
    pub faults_begun: Cell<u32>,
    /// From when to when the cluster was whole. The last may have no end yet.
    quiet: RefCell<Vec<(Time, Time)>>,
    calm_since: Cell<Option<Time>>,
}

impl Weather {
    pub fn new(dice: Dice) -> Self {
        let (faults, faults_begun, quiet, calm_since) = Default::default();
        Self { dice, callers_suffer: Cell::new(Instant::now()), faults, faults_begun, quiet, calm_since }
    }

    /// How long a request, an answer or a hang-up is on its way.
    pub fn way(&self) -> Duration {
        let left = self.callers_suffer.get() - Instant::now();
        let is_held_up = !left.is_zero() && self.dice.chance(0.2);
        if is_held_up { self.dice.millis(0..=3000).min(left) } else { self.dice.millis(1..=2) }
    }

    /// The cluster is whole from now on.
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

    /// The cluster is whole for good.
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
