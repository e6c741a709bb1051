//! Runs senders and workers on one queue, and records their history.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coracle_test_support::wait;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::retry::RetryingClient;
use crate::check::queues::{Delivery, QueueHistory, SendRecord, SettleKind, SettleRecord};
use crate::http::HttpClient;

pub const QUEUE: &str = "load";
/// The visibility timeout. It is short so that abandoned messages are redelivered during the test.
pub const VISIBILITY: Duration = Duration::from_secs(2);
/// The backlog above which senders pause. Without it, a fast machine would leave the workers minutes behind.
const MAX_BACKLOG: u64 = 150;
const SENDERS: usize = 3;
const WORKERS: usize = 4;

/// A queue workload that runs until it is drained.
pub struct QueueLoad {
    shared: Arc<Shared>,
    senders: Vec<JoinHandle<QueueHistory>>,
    workers: Vec<JoinHandle<QueueHistory>>,
    length_sampler: JoinHandle<QueueHistory>,
}

struct Shared {
    nodes: Vec<HttpClient>,
    start: Instant,
    seed: u64,
    insists: bool,
    calls: Arc<AtomicU64>,
    sent: AtomicU64,
    settled: AtomicU64,
    /// Number of sends and acks with an unknown outcome. Senders do not wait for these messages, which may not exist.
    in_doubt: AtomicU64,
    sending: AtomicBool,
    working: AtomicBool,
}

struct Client {
    shared: Arc<Shared>,
    number: usize,
    caller: RetryingClient,
    random: StdRng,
    history: QueueHistory,
}

impl QueueLoad {
    /// Configures the queue and starts the clients.
    pub async fn start(nodes: Vec<HttpClient>) -> Self {
        Self::start_with(nodes, false).await
    }

    /// Like [`Self::start`]. With `insists`, clients retry each request until they get a response.
    pub async fn start_with(nodes: Vec<HttpClient>, insists: bool) -> Self {
        let config = json!({"visibility": format!("{}ms", VISIBILITY.as_millis()), "max_deliveries": 1000});
        nodes[0].put(&format!("/v1/queues/{QUEUE}"), config.to_string()).expect(201).await;
        let seed = crate::seed::next();
        eprintln!("queue load: seed {seed}");
        let shared = Arc::new(Shared {
            nodes,
            start: Instant::now(),
            seed,
            insists,
            calls: Arc::default(),
            sent: AtomicU64::new(0),
            settled: AtomicU64::new(0),
            in_doubt: AtomicU64::new(0),
            sending: AtomicBool::new(true),
            working: AtomicBool::new(true),
        });
        let client = |number: usize| Client::new(&shared, number);
        let senders = (0..SENDERS).map(|n| tokio::spawn(client(n).send())).collect();
        let workers = (SENDERS..SENDERS + WORKERS).map(|n| tokio::spawn(client(n).work())).collect();
        let looker = tokio::spawn(sample_lengths(shared.clone()));
        Self { shared, senders, workers, length_sampler: looker }
    }

    /// Waits until the given number of additional messages are acknowledged.
    pub async fn wait_for_acks(&self, messages: u64) {
        let done = || self.shared.settled.load(Ordering::Relaxed);
        wait::for_count("more messages are acknowledged", done() + messages, done).await;
    }

    /// Stops sending, lets the workers empty the queue, and returns the combined history.
    ///
    /// # Panics
    /// If the queue does not become empty.
    pub async fn drain(self) -> QueueHistory {
        self.shared.sending.store(false, Ordering::Relaxed);
        let mut history = QueueHistory { visibility: VISIBILITY, ..QueueHistory::default() };
        for sender in self.senders {
            history.extend(sender.await.expect("no sender panics"));
        }
        let node = &self.shared.nodes[0];
        wait::within("the queue is empty", Duration::from_mins(3), || async {
            let state = node.get(&format!("/v1/queues/{QUEUE}")).send().await.map_err(|e| e.to_string())?;
            let length = state.json()["length"].as_u64();
            if length == Some(0) { Ok(()) } else { Err(format!("{state:?}")) }
        })
        .await;
        self.shared.working.store(false, Ordering::Relaxed);
        for worker in self.workers {
            history.extend(worker.await.expect("no worker panics"));
        }
        history.extend(self.length_sampler.await.expect("the length sampler does not panic"));
        eprintln!("queue load: {}", history.summary());
        history
    }
}

/// Polls the nodes in turn for the queue's length.
async fn sample_lengths(shared: Arc<Shared>) -> QueueHistory {
    let mut history = QueueHistory::default();
    for node in shared.nodes.iter().cycle() {
        if !shared.working.load(Ordering::Relaxed) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
        let call = node.get(&format!("/v1/queues/{QUEUE}")).timeout(Duration::from_secs(3));
        let Ok(reply) = call.send().await else { continue };
        if let Some(length) = reply.json()["length"].as_u64() {
            history.lengths.push((reply.revision(), length));
        }
    }
    history
}

impl Client {
    fn new(shared: &Arc<Shared>, number: usize) -> Self {
        let mut caller = RetryingClient::new(shared.nodes.clone(), number, shared.seed, shared.calls.clone());
        caller.persistent = shared.insists;
        Self {
            caller,
            random: StdRng::seed_from_u64(shared.seed.wrapping_add(number as u64)),
            shared: shared.clone(),
            number,
            history: QueueHistory::default(),
        }
    }

    fn now(&self) -> Duration {
        self.shared.start.elapsed()
    }

    async fn send(mut self) -> QueueHistory {
        let mut count = 0;
        while self.shared.sending.load(Ordering::Relaxed) {
            let ahead = self
                .shared
                .sent
                .load(Ordering::Relaxed)
                .saturating_sub(self.shared.settled.load(Ordering::Relaxed));
            if ahead > MAX_BACKLOG + self.shared.in_doubt.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
            self.shared.sent.fetch_add(1, Ordering::Relaxed);
            count += 1;
            let value = format!("message-{}-{count}", self.number);
            let call = self.now();
            let reply = self.caller.post(&format!("/v1/queues/{QUEUE}/messages"), &value).await;
            let id = reply.map(|reply| {
                assert_eq!(reply.status, 201, "{reply:?}");
                reply.string("id")
            });
            self.shared.in_doubt.fetch_add(id.is_none().into(), Ordering::Relaxed);
            self.history.sends.push(SendRecord { value, id, call, ret: self.now() });
            tokio::time::sleep(Duration::from_millis(self.random.random_range(0..20))).await;
        }
        self.history
    }

    async fn work(mut self) -> QueueHistory {
        while self.shared.working.load(Ordering::Relaxed) {
            let call = self.now();
            let most = self.random.random_range(1..4);
            let path = format!("/v1/queues/{QUEUE}/receive?max={most}&wait=500ms");
            let Some(reply) = self.caller.post(&path, "").await else {
                assert!(!self.shared.insists, "no response to {path}");
                continue;
            };
            assert_eq!(reply.status, 200, "{reply:?}");
            let ret = self.now();
            let received = deliveries(&reply.json(), call, ret);
            self.history.deliveries.extend(received.iter().cloned());
            for delivery in received {
                self.settle(&delivery).await;
            }
        }
        self.history
    }

    /// Usually acknowledges the delivery, but sometimes requeues it or lets it time out.
    async fn settle(&mut self, delivery: &Delivery) {
        let verb = match self.random.random_range(0..100) {
            0..75 => SettleKind::Ack,
            75..88 => SettleKind::Nack,
            _ => return,
        };
        if self.random.random_range(0..100) < 5 {
            // The visibility timeout may have ended by then.
            tokio::time::sleep(VISIBILITY + Duration::from_millis(200)).await;
        }
        let word = if verb == SettleKind::Ack { "ack" } else { "nack" };
        let path = format!("/v1/queues/{QUEUE}/{word}?receipt={}", delivery.receipt);
        let call = self.now();
        let reply = self.caller.post(&path, "").await;
        let good = reply.map(|reply| match reply.status {
            200 => true,
            409 if reply.code() == "receipt_stale" => false,
            _ => panic!("{reply:?}"),
        });
        if verb == SettleKind::Ack {
            self.shared.in_doubt.fetch_add(good.is_none().into(), Ordering::Relaxed);
            self.shared.settled.fetch_add((good == Some(true)).into(), Ordering::Relaxed);
        }
        let id = delivery.id.clone();
        let receipt = delivery.receipt.clone();
        self.history.settled.push(SettleRecord { id, receipt, verb, accepted: good, call, ret: self.now() });
    }
}

fn deliveries(json: &Value, call: Duration, ret: Duration) -> Vec<Delivery> {
    let text = |item: &Value, member: &str| item[member].as_str().expect("a string field").to_owned();
    let items = json["items"].as_array().expect("items").iter();
    let delivery = |item: &Value| Delivery {
        id: text(item, "id"),
        receipt: text(item, "receipt"),
        value: text(item, "value"),
        number: item["deliveries"].as_u64().expect("a number of deliveries"),
        call,
        ret,
    };
    items.map(delivery).collect()
}
