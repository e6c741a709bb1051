//! Sends numbered writes through all members: even numbers are keys, and odd ones are queue messages. Each is retried
//! with the same `Idempotency-Key` until it is acknowledged.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use coracle_test_support::wait::TIMEOUT;
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;
use tokio::sync::RwLockWriteGuard;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const WRITERS: usize = 3;
/// The pause between one writer's writes. It limits the data, all of which is read back after each step.
const PAUSE: Duration = Duration::from_millis(10);
/// The timeout of one request.
const ANSWER: Duration = Duration::from_secs(6);

pub struct Writes {
    shared: Arc<Shared>,
    writers: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    members: RwLock<Vec<HttpClient>>,
    next: AtomicU64,
    /// Each write in progress holds a read lock.
    gate: tokio::sync::RwLock<()>,
}

impl Writes {
    /// Starts the writers. They begin once [`Self::reach`] has given them a member.
    pub fn start() -> Self {
        let shared = Arc::<Shared>::default();
        let writers = (0..WRITERS).map(|_| tokio::spawn(write(shared.clone()))).collect();
        Self { shared, writers }
    }

    /// Sets the members that the writers send to.
    pub fn reach(&self, members: &[Node]) {
        let members = members.iter().map(|node| node.http().clone()).collect();
        *self.shared.members.write().expect("no panic") = members;
    }

    /// Waits until all started writes are acknowledged. Returns their number, and a guard that blocks new writes.
    pub async fn hold(&self) -> (u64, RwLockWriteGuard<'_, ()>) {
        let held = timeout(2 * TIMEOUT, self.shared.gate.write())
            .await
            .expect("all writes are acknowledged in time");
        assert!(
            !self.writers.iter().any(JoinHandle::is_finished),
            "a write was rejected; see the panic above"
        );
        (self.shared.next.load(Ordering::SeqCst), held)
    }
}

impl Drop for Writes {
    fn drop(&mut self) {
        self.writers.iter().for_each(JoinHandle::abort);
    }
}

impl Shared {
    fn member(&self, attempt: u64) -> HttpClient {
        let members = self.members.read().expect("no panic");
        members[usize::try_from(attempt).expect("not so many") % members.len()].clone()
    }
}

async fn write(shared: Arc<Shared>) {
    while shared.members.read().expect("no panic").is_empty() {
        sleep(PAUSE).await;
    }
    loop {
        let gate = shared.gate.read().await;
        acknowledged(&shared, shared.next.fetch_add(1, Ordering::SeqCst)).await;
        drop(gate);
        sleep(PAUSE).await;
    }
}

/// Retries on one member after another until the write is acknowledged.
async fn acknowledged(shared: &Shared, number: u64) {
    for attempt in number.. {
        let member = shared.member(attempt);
        let call = match number % 2 {
            0 => member.put(&format!("/v1/kv/life/{number:06}"), number.to_string()),
            _ => member.post("/v1/queues/life/messages", number.to_string()),
        };
        match call.header("idempotency-key", &format!("life-{number}")).timeout(ANSWER).send().await {
            Ok(reply) if reply.status < 300 => return,
            Ok(reply) => assert!(reply.status >= 500 || reply.status == 429, "{reply:?}"),
            Err(_) => {}
        }
        sleep(PAUSE).await;
    }
}
