//! Retries a request on one node after another until it gets a definite response.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use reqwest::Method;

use crate::http::{HttpClient, TestResponse};

/// Maximum attempts for one request. All use the same `Idempotency-Key`.
const ATTEMPTS: u32 = 6;
/// How long a persistent client retries one request.
pub const PERSISTENT_RETRY_TIME: Duration = Duration::from_secs(30);

/// Sends one client's requests, with failover between nodes.
pub struct RetryingClient {
    nodes: Vec<HttpClient>,
    node: usize,
    seed: u64,
    keys: Arc<AtomicU64>,
    /// Whether to keep retrying beyond the usual number of attempts.
    pub persistent: bool,
}

impl RetryingClient {
    /// Creates a client that starts at the node selected by `number`. `keys` numbers the requests of all clients with
    /// this seed.
    #[must_use]
    pub fn new(nodes: Vec<HttpClient>, number: usize, seed: u64, keys: Arc<AtomicU64>) -> Self {
        Self { node: number % nodes.len(), nodes, seed, keys, persistent: false }
    }

    pub async fn post(&mut self, path: &str, body: &str) -> Option<TestResponse> {
        self.call(Method::POST, path, body, &[]).await
    }

    /// Sends a request with retries. Returns `None` if the outcome is still unknown.
    pub async fn call(
        &mut self,
        method: Method,
        path: &str,
        body: &str,
        headers: &[(&str, &str)],
    ) -> Option<TestResponse> {
        let number = self.keys.fetch_add(1, Ordering::Relaxed);
        let key = format!("{}-{number}", self.seed);
        // Trace context is written to the log, where members of every version must be able to skip it.
        let trace = format!("00-{:032x}-00f067aa0ba902b7-01", number + 1);
        let traced = number.is_multiple_of(3).then_some(("traceparent", trace.as_str()));
        let end = Instant::now() + PERSISTENT_RETRY_TIME;
        let insists = self.persistent;
        for _ in (0..).take_while(|attempt| *attempt < ATTEMPTS || (insists && Instant::now() < end)) {
            let mut call = self.nodes[self.node].call(method.clone(), path).body(body.to_owned());
            for (name, value) in headers.iter().chain(&traced) {
                call = call.header(name, value);
            }
            match call.header("idempotency-key", &key).timeout(Duration::from_secs(6)).send().await {
                // Another node can determine the outcome from the idempotency key.
                Ok(reply) if reply.status >= 500 || reply.status == 429 => {}
                Ok(reply) => return Some(reply),
                Err(_) => {}
            }
            self.node = (self.node + 1) % self.nodes.len();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        None
    }
}
