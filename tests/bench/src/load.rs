//! Generates load with clients that repeat one operation, in a closed loop or at a fixed rate.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use hdrhistogram::Histogram;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::service::{Client, Service};
use crate::workload::{InitialData, Shape, Workload};

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub workload: Workload,
    pub shape: Shape,
    /// Load before the measurement.
    pub warmup: Duration,
    /// The measurement.
    pub window: Duration,
    /// Total operations per second. `None` is a closed loop: each client sends its next request when it gets a
    /// response.
    pub rate: Option<f64>,
}

/// The results within the measurement window.
pub struct LoadResults {
    /// Microseconds from the moment an operation began, or should have begun.
    pub latencies: Histogram<u64>,
    pub window: Duration,
    pub errors: BTreeMap<String, u64>,
}

pub const LATENCY_US_MAX: u64 = 120_000_000;
/// How long operations under way at the end may take; the wait for a contended lock is the longest.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long clients may take to release their resources.
const CLEANUP_TIMEOUT: Duration = Duration::from_mins(1);
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(10);

struct LoadState {
    measuring: Cell<bool>,
    ended: Cell<bool>,
    latencies: RefCell<Histogram<u64>>,
    errors: RefCell<BTreeMap<String, u64>>,
    /// Workers that have not ended.
    workers: Cell<usize>,
    /// Limits the backlog that feeders create. A worker returns a permit for each item. Closed when the workers have
    /// ended.
    room: Semaphore,
    bounded: bool,
}

/// Runs the plan; `at_edge` is called when the window opens and when it closes. Must run inside a local task set.
pub async fn offer<S: Service>(service: &S, plan: Plan, mut at_edge: impl FnMut()) -> Result<LoadResults> {
    let cast = plan.workload.roles(plan.shape.clients);
    let backlog = plan.workload.backlog();
    let shared_state = Rc::new(LoadState {
        measuring: Cell::new(false),
        ended: Cell::new(false),
        latencies: RefCell::new(Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?),
        errors: RefCell::default(),
        workers: Cell::new(cast.workers),
        room: Semaphore::new(backlog.unwrap_or(Semaphore::MAX_PERMITS)),
        bounded: backlog.is_some(),
    });
    let mut settling = JoinSet::new();
    for number in 0..cast.total() {
        let client = service.client(plan.workload, number).await;
        let mut client = client.with_context(|| format!("prepare client {number}"))?;
        settling.spawn_local(async move {
            client.settle().await.with_context(|| format!("settle client {number}"))?;
            anyhow::Ok((number, client))
        });
    }
    let mut clients = Vec::with_capacity(cast.total());
    while let Some(settled) = settling.join_next().await {
        clients.push(settled??);
    }

    let begun = Instant::now();
    let mut loops = JoinSet::new();
    // With feeders, the rate applies to them, and workers consume whatever arrives.
    let paced = if cast.feeders > 0 { cast.feeders } else { cast.workers };
    for (number, client) in clients {
        let rate = plan.rate.filter(|_| number < paced);
        let pace = rate.map(|rate| Pace::new(begun, rate, paced, number));
        if cast.feeds(number) {
            loops.spawn_local(feed(client, pace, shared_state.clone()));
        } else {
            loops.spawn_local(repeat(client, pace, shared_state.clone()));
        }
    }
    sleep(plan.warmup).await;
    at_edge();
    let opened = Instant::now();
    shared_state.measuring.set(true);
    sleep(plan.window).await;
    shared_state.measuring.set(false);
    let window = opened.elapsed();
    at_edge();
    shared_state.ended.set(true);

    let mut leaving = JoinSet::new();
    let farewell = async {
        while let Some(ended) = loops.join_next().await {
            let client = ended?;
            // What a client leaves behind expires; it is no part of the measurement.
            leaving.spawn_local(async move { drop(client.leave().await) });
        }
        anyhow::Ok(())
    };
    if let Ok(ended) = timeout(DRAIN_TIMEOUT, farewell).await {
        ended?;
    } else {
        shared_state.count(format!("{} clients were not answered within {DRAIN_TIMEOUT:?}", loops.len()));
    }
    drop(timeout(CLEANUP_TIMEOUT, leaving.join_all()).await);
    if let Err(error) = timeout(CLEANUP_TIMEOUT, service.audit()).await.context("timed out").flatten() {
        shared_state.count(format!("afterwards: {error:#}"));
    }
    let latencies = shared_state.latencies.borrow().clone();
    let errors = shared_state.errors.take();
    Ok(LoadResults { latencies, window, errors })
}

/// Creates the data that a workload needs, using all clients.
pub async fn prepare<S: Service>(service: &S, found: InitialData, shape: Shape) -> Result<()> {
    prepare_from(service, found, shape, 0).await
}

/// As [`prepare`], for the items from number `first` on.
pub async fn prepare_from<S: Service>(
    service: &S,
    found: InitialData,
    shape: Shape,
    first: u32,
) -> Result<()> {
    let mut writers = JoinSet::new();
    let stride = u32::try_from(shape.clients)?;
    for number in 0..shape.clients {
        let mut client = service.client(found.maker(), number).await?;
        writers.spawn_local(async move {
            for key in (first + u32::try_from(number)?..shape.keys).step_by(stride as usize) {
                client.prepare(key).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(written) = writers.join_next().await {
        written?.context("write the initial data")?;
    }
    service.audit().await.context("verify the initial data")
}

async fn repeat<C: Client>(mut client: C, mut pace: Option<Pace>, shared_state: Rc<LoadState>) -> C {
    while !shared_state.ended.get() {
        let due = due(&mut pace).await;
        match client.step(due).await {
            Ok(()) => {
                shared_state.record(client.made().unwrap_or(due).elapsed());
                if shared_state.bounded {
                    shared_state.room.add_permits(1);
                }
            }
            Err(error) => shared_state.fail(&mut client, &error).await,
        }
    }
    shared_state.workers.set(shared_state.workers.get() - 1);
    if shared_state.workers.get() == 0 {
        shared_state.room.close();
    }
    client
}

/// Produces items until the last worker has ended, because each worker's final step needs an item.
async fn feed<C: Client>(mut client: C, mut pace: Option<Pace>, shared_state: Rc<LoadState>) -> C {
    while let Ok(place) = shared_state.room.acquire().await {
        place.forget();
        let due = due(&mut pace).await;
        if let Err(error) = client.step(due).await {
            shared_state.fail(&mut client, &error).await;
            shared_state.room.add_permits(1);
        }
    }
    client
}

async fn due(pace: &mut Option<Pace>) -> Instant {
    match pace {
        Some(pace) => pace.next().await,
        None => Instant::now(),
    }
}

impl LoadState {
    async fn fail(&self, client: &mut impl Client, error: &anyhow::Error) {
        self.count(format!("{error:#}"));
        sleep(PAUSE_AFTER_ERROR).await;
        if let Err(error) = client.recover().await {
            self.count(format!("recover: {error:#}"));
        }
    }

    fn record(&self, latency: Duration) {
        if self.measuring.get() {
            let us = u64::try_from(latency.as_micros()).unwrap_or(LATENCY_US_MAX).clamp(1, LATENCY_US_MAX);
            self.latencies.borrow_mut().saturating_record(us);
        }
    }

    /// Errors count whenever they happen: one in the warm-up also says that something is wrong.
    fn count(&self, error: String) {
        *self.errors.borrow_mut().entry(error).or_default() += 1;
    }
}

/// When a client of the open loop has to begin its next operation, whether or not the last one was quick.
pub struct Pace {
    due: Instant,
    interval: Duration,
}

impl Pace {
    pub fn new(begun: Instant, rate: f64, clients: usize, number: usize) -> Self {
        let between = Duration::from_secs_f64(1.0 / rate);
        let clients = u32::try_from(clients).unwrap_or(u32::MAX);
        let number = u32::try_from(number).unwrap_or(u32::MAX);
        Self { due: begun + between * number, interval: between * clients }
    }

    /// Waits until the operation is due and returns the moment from which its latency counts: when it was due if the
    /// client is late (so that waiting behind a slow answer counts), else now (the timer's own millisecond does not).
    pub async fn next(&mut self) -> Instant {
        let due = self.due;
        self.due += self.interval;
        if Instant::now() >= due {
            return due;
        }
        sleep_until(due).await;
        Instant::now()
    }
}

pub fn check(plan: &Plan) -> Result<()> {
    ensure!(plan.shape.clients > 0, "at least one client is needed");
    let pairs = plan.workload == Workload::QueuePairs;
    ensure!(
        !pairs || plan.shape.clients > 1,
        "this workload needs at least two clients work={}",
        plan.workload.name()
    );
    ensure!(plan.shape.sessions > 0, "at least one session is needed");
    ensure!(plan.shape.keys > 0, "at least one key is needed");
    ensure!(!plan.window.is_zero(), "the measurement needs a duration");
    ensure!(plan.rate.is_none_or(|rate| rate.is_finite() && rate > 0.0), "the rate must be positive");
    Ok(())
}
