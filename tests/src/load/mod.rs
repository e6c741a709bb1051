//! Runs concurrent clients that write, read and lock, and records their history.

mod actor;
pub mod elections;
mod generator;
pub mod queues;
pub mod retry;
mod send;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coracle_test_support::wait;
use tokio::task::JoinHandle;

use crate::history::{History, LeaderSample, Op};
use crate::http::HttpClient;

/// The parameters of a workload.
#[derive(Clone, Debug)]
pub struct WorkloadConfig {
    /// Number of key-value clients. `lockers` is the number of lock clients.
    pub clients: usize,
    pub lockers: usize,
    /// Number of keys. It is small so that clients conflict.
    pub keys: usize,
    pub locks: usize,
    pub seed: u64,
    /// Whether every action has an `Idempotency-Key` and is retried until it gets a response.
    pub persistent: bool,
}

impl Default for WorkloadConfig {
    fn default() -> Self {
        Self { clients: 6, lockers: 3, keys: 12, locks: 2, seed: crate::seed::next(), persistent: false }
    }
}

/// A workload that runs until it is stopped.
pub struct Workload {
    shared: Arc<Shared>,
    actors: Vec<JoinHandle<Vec<Op>>>,
    samplers: Vec<JoinHandle<Vec<LeaderSample>>>,
}

/// The state shared by all clients of one workload.
struct Shared {
    nodes: Vec<HttpClient>,
    stop: AtomicBool,
    written: AtomicU64,
    start: Instant,
    shape: WorkloadConfig,
}

impl Workload {
    /// Starts the clients. Each picks its own node.
    #[must_use]
    pub fn start(nodes: Vec<HttpClient>, shape: WorkloadConfig) -> Self {
        eprintln!("load: {shape:?}");
        let all = shape.clients + shape.lockers;
        let shared = Shared {
            nodes,
            stop: AtomicBool::new(false),
            written: AtomicU64::new(0),
            start: Instant::now(),
            shape,
        };
        let shared = Arc::new(shared);
        let actors = (0..all).map(|client| tokio::spawn(actor::run(client, Arc::clone(&shared)))).collect();
        let nodes = 0..shared.nodes.len();
        let samplers = nodes.map(|node| tokio::spawn(sample(Arc::clone(&shared), node))).collect();
        Self { shared, actors, samplers }
    }

    /// Writes acknowledged so far.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.shared.written.load(Ordering::Relaxed)
    }

    /// Waits until the given number of additional writes are acknowledged.
    pub async fn wait_for_writes(&self, writes: u64) {
        wait::for_count("writes are acknowledged", self.written() + writes, || self.written()).await;
    }

    /// Lets every client finish, and returns the history.
    ///
    /// # Panics
    /// If a client panicked.
    pub async fn stop(self) -> History {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut history = History::default();
        for actor in self.actors {
            history.ops.extend(actor.await.expect("no client panics"));
        }
        for sampler in self.samplers {
            history.samples.extend(sampler.await.expect("no sampler panics"));
        }
        eprintln!("load: {} actions: {}", history.ops.len(), history.summary());
        history
    }
}

/// Polls a node for its term and leader.
async fn sample(shared: Arc<Shared>, node: usize) -> Vec<LeaderSample> {
    let mut samples = Vec::new();
    while !shared.stop.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let call = shared.nodes[node].get("/v1/cluster").timeout(Duration::from_secs(3));
        let Ok(reply) = call.send().await else { continue };
        let json = reply.json();
        let Some(term) = json["term"].as_u64() else { continue };
        let leader = json["leader"].as_str();
        // A member that replaces another at the same address starts with its own terms.
        let node = reply.string("member_id").parse().expect("the id of a member");
        samples.push(LeaderSample { node, term, leader: leader.map(str::to_owned) });
    }
    samples
}
