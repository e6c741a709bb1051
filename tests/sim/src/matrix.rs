//! The message matrix crosses every step of every subject's script with every disturbance, and samples pairs of those.
//!
//! Each cell is one short simulation. Its clients report what they see to one `ledger`, which checks that an accepted
//! message is handled in full, dead-lettered, canceled, or reported as lost, and that nothing else happens to it.

mod disturbances;
mod ledger;
mod machines;
mod old_faults;
mod operations;
mod operator;
mod scene;
mod steps;
mod subjects;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use coracle_store::{FeatureLevel, InjectedBug};

use disturbances::{Disturbance, Timing};
pub use old_faults::{OLD_FAULTS, OldFault};
use scene::Scene;
use steps::StepKind;
use subjects::Subject;

use crate::plan::Plan;
use crate::rng::SeededRng;
use crate::run::{self, RunResult};
use crate::search::on_threads;
use crate::verdict::Violation;

/// One disturbance at one step of a subject's script, and perhaps another one there or later.
#[derive(Clone, Copy)]
pub struct MatrixCell {
    subject: &'static Subject,
    step: usize,
    disturbance: &'static Disturbance,
    timing: Timing,
    /// A second event, which comes before the step with this index.
    second: Option<(usize, &'static Disturbance)>,
}

/// The code that a cell runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Build {
    Current,
    Older(FeatureLevel),
    WithBug(InjectedBug),
}

/// A selection of cells.
#[derive(Default)]
pub struct Matrix {
    pub cells: Vec<MatrixCell>,
    /// The number of combinations that do not apply, by the reason that their disturbance declares.
    pub inapplicable: BTreeMap<&'static str, usize>,
}

impl Matrix {
    /// Generates the cells whose description contains all of these phrases.
    #[must_use]
    pub fn matching(phrases: &[impl AsRef<str>]) -> Self {
        Self::select(subjects::ALL.iter().flat_map(MatrixCell::all_of), phrases)
    }

    /// Like [`Self::matching`], for the cells with two disturbances.
    #[must_use]
    pub fn matching_pairs(phrases: &[impl AsRef<str>]) -> Self {
        let cells = subjects::ALL.iter().flat_map(MatrixCell::all_of).flat_map(MatrixCell::pairs);
        Self::select(cells, phrases)
    }

    fn select(cells: impl Iterator<Item = MatrixCell>, phrases: &[impl AsRef<str>]) -> Self {
        let mut matrix = Self::default();
        for cell in
            cells.filter(|cell| phrases.iter().all(|phrase| cell.to_string().contains(phrase.as_ref())))
        {
            match cell.obstacle() {
                Some(reason) => *matrix.inapplicable.entry(reason).or_default() += 1,
                None => matrix.cells.push(cell),
            }
        }
        matrix
    }

    /// Keeps `count` random cells.
    pub fn sample(&mut self, count: usize, seed: u64) {
        let rng = SeededRng::new(seed);
        while self.cells.len() > count {
            self.cells.swap_remove(rng.draw(0..self.cells.len()));
        }
    }

    /// Runs the cells on the current code, and calls `report` for each that fails. Returns their number.
    ///
    /// # Panics
    /// If a thread cannot be spawned.
    pub fn run(&self, seed: u64, threads: usize, report: impl Fn(MatrixCell, &Violation) + Sync) -> usize {
        let cells = Mutex::new(self.cells.iter());
        let failures = AtomicUsize::new(0);
        let next = || cells.lock().unwrap().next();
        let work = || {
            for cell in std::iter::from_fn(next) {
                if let Some(violation) = cell.simulate(seed, Build::Current, false).violation() {
                    failures.fetch_add(1, Ordering::Relaxed);
                    report(*cell, violation);
                }
            }
        };

        on_threads(threads, work);
        failures.into_inner()
    }
}

impl MatrixCell {
    fn all_of(subject: &'static Subject) -> impl Iterator<Item = Self> {
        (0..subject.steps.len()).flat_map(move |step| {
            disturbances::ALL.iter().flat_map(move |disturbance| {
                disturbance.timings.iter().map(move |&timing| Self {
                    subject,
                    step,
                    disturbance,
                    timing,
                    second: None,
                })
            })
        })
    }

    fn pairs(self) -> impl Iterator<Item = Self> {
        (self.step..self.subject.steps.len()).flat_map(move |step| {
            let events = disturbances::ALL.iter().filter(|disturbance| disturbance.can_be_second);
            events.map(move |disturbance| Self { second: Some((step, disturbance)), ..self })
        })
    }

    /// Returns why the cell cannot run, if it cannot.
    fn obstacle(self) -> Option<&'static str> {
        let Self { subject, step, disturbance, timing, second } = self;
        if subject.steps[step].kind == StepKind::Operates && timing != Timing::Before {
            return Some("the step is an operator's, whose requests are not disturbed");
        }
        if second.is_some_and(|(_, it)| it.members.zip(disturbance.members).is_some_and(|(a, b)| a != b)) {
            return Some("they need clusters of different sizes");
        }
        let is_event_first = timing == Timing::Before && subject.steps[step].kind != StepKind::Waits;
        if second.is_some_and(|(at, it)| at == step && !is_event_first && it.name == disturbances::WEEKS_PASS)
            && disturbance.first_build != FeatureLevel::NEWEST
        {
            return Some("the weeks would pass under the old default limits");
        }

        let of =
            |(step, disturbance): (usize, &Disturbance)| disturbance.obstacle(subject, &subject.steps[step]);
        of((step, disturbance)).or_else(|| of(second?))
    }

    /// Runs the cell on this thread. The seed and the cell's description determine the timing.
    #[must_use]
    pub fn simulate(self, seed: u64, build: Build, is_traced: bool) -> RunResult {
        let rng = SeededRng::new(seed).derive(&self.to_string());
        let members = self.disturbance.members.or_else(|| self.second?.1.members);
        let mut plan = Plan::quiet(rng.any(), members.unwrap_or(1));
        plan.build = self.disturbance.first_build;
        match build {
            Build::Current => {}
            Build::Older(level) => plan.build = level,
            Build::WithBug(bug) => plan.bug = Some(bug),
        }

        run::run(&plan, is_traced, async move |cluster| {
            machines::start(&cluster).await?;
            Scene::new(cluster.clone(), self, rng).play().await?;
            machines::check_invariants(&cluster)
        })
    }
}

impl fmt::Display for MatrixCell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subject, step, disturbance, timing, second } = self;
        let step_name = subject.steps[*step].name;
        write!(f, "{} / step {} {step_name} / {} / {timing:?}", subject.name, step + 1, disturbance.name)?;
        second.map_or(Ok(()), |(step, it)| write!(f, " / then {} before step {}", it.name, step + 1))
    }
}
