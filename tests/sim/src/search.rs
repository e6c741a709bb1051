//! Executes many runs on multiple threads.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use crate::plan::{Plan, PlanOverrides};
use crate::run::{RunResult, simulate, simulate_with_trace};
use crate::verdict::Violation;

/// Futures of a build without optimisation are large.
const STACK: usize = 32 << 20;

/// Runs `work` on each of several threads that can hold a simulation, and waits for them.
pub fn on_threads(threads: usize, work: impl Fn() + Sync) {
    thread::scope(|scope| {
        for _ in 0..threads {
            thread::Builder::new().stack_size(STACK).spawn_scoped(scope, &work).expect("a thread");
        }
    });
}

/// The seeds to run, and how to run them.
pub struct Search {
    pub seeds: Range<u64>,
    pub overrides: PlanOverrides,
    pub threads: usize,
    /// Run each seed twice and require identical results.
    pub is_twice: bool,
}

/// The accumulated results of the runs so far.
#[derive(Debug, Default)]
pub struct Totals {
    pub runs: u64,
    pub simulated: Duration,
    pub counts: BTreeMap<&'static str, u64>,
    /// By seed.
    pub violations: BTreeMap<u64, Violation>,
}

impl Search {
    /// Runs until the seeds are exhausted or `progress`, which is called after each run, breaks. Runs in progress are
    /// completed, so the lowest failing seed does not depend on the number of threads.
    ///
    /// # Panics
    /// If a thread cannot be spawned.
    pub fn run(&self, mut progress: impl FnMut(u64, &Totals) -> ControlFlow<()>) -> Totals {
        let seeds = Mutex::new(self.seeds.clone());
        let is_over = AtomicBool::new(false);
        let next = || if is_over.load(Ordering::Relaxed) { None } else { seeds.lock().unwrap().next() };

        let mut totals = Totals::default();
        thread::scope(|scope| {
            let (ended, lives) = mpsc::channel();
            for ended in vec![ended; self.threads] {
                let work = move || {
                    std::iter::from_fn(next).for_each(|seed| _ = ended.send((seed, self.run_seed(seed))));
                };
                thread::Builder::new().stack_size(STACK).spawn_scoped(scope, work).expect("a thread");
            }

            for (seed, RunResult { lasted, trace: story }) in lives {
                totals.runs += 1;
                totals.simulated += lasted;
                totals.violations.extend(story.violation.map(|violation| (seed, violation)));
                for (what, count) in story.counts {
                    *totals.counts.entry(what).or_default() += count;
                }
                is_over.fetch_or(progress(seed, &totals).is_break(), Ordering::Relaxed);
            }
        });
        totals
    }

    fn run_seed(&self, seed: u64) -> RunResult {
        let plan = Plan::generate(seed, &self.overrides);
        if !self.is_twice {
            return simulate(&plan);
        }
        let mut one = simulate_with_trace(&plan);
        let other = simulate_with_trace(&plan);
        if one != other {
            let ours = one.trace(true);
            let theirs = other.trace(true);
            let (ours, theirs) = ours.lines().zip(theirs.lines()).find(|(a, b)| a != b).unwrap_or_default();
            one.trace.violation =
                Some(Violation::new("twice", "", format!("two runs differ:\n{ours}\n{theirs}")));
        }
        one
    }
}
