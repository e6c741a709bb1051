//! A deterministic task scheduler that picks the next ready task using the seed.
//!
//! Wake order is ignored, because tokio randomizes it for some channels. tokio only manages timers: when no task is
//! ready, its paused clock jumps to the next timer.

use std::cell::RefCell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use futures::task::AtomicWaker;

use super::Process;
use crate::rng::SeededRng;
use crate::trace::{self, Time};
use crate::verdict::Violation;

/// Tasks take no simulated time, so this many steps at one instant indicate a busy loop.
const STEPS_MAX: u32 = 100_000;

/// Runs all tasks of a simulation on one thread.
pub struct Scheduler {
    rng: SeededRng,
    /// The probability of picking the oldest ready task, and otherwise the newest. This bias starves some tasks.
    favours: (f64, f64),
    /// By number; `None` while it runs, and after its end.
    tasks: RefCell<Vec<Option<Task>>>,
    ready: Arc<Ready>,
}

struct Task {
    work: LocalBoxFuture<'static, ()>,
    waker: Waker,
    /// `None` for callers, faults and whatever else is outside the nodes.
    process: Option<Rc<Process>>,
}

#[derive(Default)]
struct Ready {
    /// Sorted.
    numbers: Mutex<Vec<usize>>,
    scheduler: AtomicWaker,
}

struct TaskWaker(usize, Arc<Ready>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let Self(number, ready) = &*self;
        let mut numbers = ready.numbers.lock().unwrap();
        if let Err(place) = numbers.binary_search(number) {
            numbers.insert(place, *number);
        }
        ready.scheduler.wake();
    }
}

impl Scheduler {
    pub fn new(rng: SeededRng) -> Self {
        let favours = rng.pick(&[(0.0, 0.0), (0.0, 0.0), (0.9, 0.0), (0.0, 0.9)]);
        Self { rng, favours, tasks: RefCell::default(), ready: Arc::default() }
    }

    pub fn spawn(&self, process: Option<Rc<Process>>, work: impl Future<Output = ()> + 'static) {
        let mut tasks = self.tasks.borrow_mut();
        let waker = Waker::from(Arc::new(TaskWaker(tasks.len(), self.ready.clone())));
        waker.wake_by_ref();
        tasks.push(Some(Task { work: work.boxed_local(), waker, process }));
    }

    /// Run tasks until `main` has ended or something is broken.
    pub async fn run(&self, main: impl Future<Output = ()> + 'static) {
        let first = self.tasks.borrow().len();
        self.spawn(None, main);
        let mut moment = Time::ZERO;
        let mut steps = 0;
        poll_fn(|context| {
            if std::mem::replace(&mut moment, trace::now()) != moment {
                steps = 0;
            }
            while let Some(number) = self.next() {
                self.step(number);
                steps += 1;
                if steps == STEPS_MAX {
                    trace::report_violation(Violation::new("C14", "", "a task is in a busy loop"));
                }
                if trace::has_violation() || self.tasks.borrow()[first].is_none() {
                    return Poll::Ready(());
                }
            }
            self.ready.scheduler.register(context.waker());
            Poll::Pending
        })
        .await;
    }

    fn next(&self) -> Option<usize> {
        let mut numbers = self.ready.numbers.lock().unwrap();
        let place = match numbers.len() {
            0 => return None,
            count if count == 1 || self.rng.chance(self.favours.0) => 0,
            count if self.rng.chance(self.favours.1) => count - 1,
            count => self.rng.draw(0..count),
        };
        Some(numbers.remove(place))
    }

    fn step(&self, number: usize) {
        let Some(mut task) = self.tasks.borrow_mut()[number].take() else { return };
        let process = task.process.clone();
        if process.as_ref().is_some_and(|process| process.holds_back(&task.waker)) {
            self.tasks.borrow_mut()[number] = Some(task);
            return;
        }
        Process::inside(process.as_ref(), || {
            let poll = || task.work.poll_unpin(&mut Context::from_waker(&task.waker));
            // The panic hook has already recorded any panic in the trace.
            if let Ok(Poll::Pending) = catch_unwind(AssertUnwindSafe(poll)) {
                self.tasks.borrow_mut()[number] = Some(task);
            }
        });
        if let Some(process) = process.filter(|process| process.disk.has_crashed()) {
            process.kill();
        }
    }

    /// Drop the tasks of these owners, and those that they start as they are dropped.
    pub fn end(&self, is_meant: impl Fn(Option<&Rc<Process>>) -> bool) {
        let mut number = 0;
        while number < self.tasks.borrow().len() {
            let task = self.tasks.borrow_mut()[number].take_if(|task| is_meant(task.process.as_ref()));
            if let Some(Task { work, process, .. }) = task {
                Process::inside(process.as_ref(), || _ = catch_unwind(AssertUnwindSafe(|| drop(work))));
            }
            number += 1;
        }
    }
}
