//! Runs candidates in one election. Each campaigns, leads for a while and proclaims values, then resigns, campaigns
//! again or lets its session expire.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coracle_test_support::wait;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::Value;
use tokio::task::JoinHandle;

use super::retry::RetryingClient;
use crate::check::elections::{ElectionHistory, GuardedWrite, LeadershipEvent, ObservedTerm};
use crate::http::HttpClient;

pub const ELECTION: &str = "load";
/// The session TTL. It is short so that a lost leader is replaced during the test.
const TTL: Duration = Duration::from_secs(2);
const CANDIDATES: usize = 6;

/// An election workload that runs until it is stopped.
pub struct ElectionLoad {
    shared: Arc<Shared>,
    candidates: Vec<JoinHandle<ElectionHistory>>,
    observers: Vec<JoinHandle<Vec<LeadershipEvent>>>,
}

struct Shared {
    nodes: Vec<HttpClient>,
    start: Instant,
    terms: AtomicU64,
    stop: AtomicBool,
}

struct Candidate {
    shared: Arc<Shared>,
    caller: RetryingClient,
    random: StdRng,
    session: String,
    /// When the last successful renewal was sent.
    renewed: Duration,
    history: ElectionHistory,
}

impl ElectionLoad {
    #[must_use]
    pub fn start(nodes: Vec<HttpClient>) -> Self {
        let seed = crate::seed::next();
        eprintln!("election load: seed {seed}");
        let terms = AtomicU64::new(0);
        let stop = AtomicBool::new(false);
        let shared = Arc::new(Shared { nodes, start: Instant::now(), terms, stop });
        let keys = Arc::new(AtomicU64::new(0));
        let candidate = |number: usize| Candidate {
            caller: RetryingClient::new(shared.nodes.clone(), number, seed, keys.clone()),
            random: StdRng::seed_from_u64(seed.wrapping_add(number as u64)),
            shared: shared.clone(),
            session: String::new(),
            renewed: Duration::ZERO,
            history: ElectionHistory::default(),
        };
        let candidates = (0..CANDIDATES).map(|number| tokio::spawn(candidate(number).run())).collect();
        let observers =
            (0..shared.nodes.len()).map(|node| tokio::spawn(observe(shared.clone(), node))).collect();
        Self { shared, candidates, observers }
    }

    /// Waits until the given number of additional terms have begun.
    pub async fn wait_for_terms(&self, terms: u64) {
        let begun = || self.shared.terms.load(Ordering::Relaxed);
        wait::for_count("more terms begin", begun() + terms, begun).await;
    }

    /// Lets all clients finish, and returns their combined history.
    ///
    /// # Panics
    /// If a client panicked.
    pub async fn stop(self) -> ElectionHistory {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut history = ElectionHistory::default();
        for candidate in self.candidates {
            history.extend(candidate.await.expect("no candidate panics"));
        }
        for observer in self.observers {
            history.observers.push(observer.await.expect("no observer panics"));
        }
        eprintln!("election load: {}", history.summary());
        history
    }
}

impl Candidate {
    fn now(&self) -> Duration {
        self.shared.start.elapsed()
    }

    fn stopped(&self) -> bool {
        self.shared.stop.load(Ordering::Relaxed)
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_range(0..100) < percent
    }

    async fn run(mut self) -> ElectionHistory {
        while !self.stopped() {
            if self.open().await {
                self.campaign().await;
            }
        }
        self.history
    }

    async fn open(&mut self) -> bool {
        let call = self.now();
        let Some(reply) = self.caller.post("/v1/sessions?ttl=2s", "").await else { return false };
        // The call was retried, and the session of its first attempt has expired in the meantime.
        if reply.status == 410 {
            return false;
        }
        assert_eq!(reply.status, 201, "{reply:?}");
        self.session = reply.string("id");
        self.renewed = call;
        true
    }

    /// Renews the session. Returns `false` if it has ended.
    async fn renew(&mut self) -> bool {
        let call = self.now();
        match self.caller.post(&format!("/v1/sessions/{}/renew", self.session), "").await {
            Some(reply) if reply.status == 200 => self.renewed = call,
            Some(reply) if reply.status == 410 => return false,
            Some(reply) => panic!("{reply:?}"),
            None => {}
        }
        true
    }

    /// Campaigns with one session until that session ends.
    async fn campaign(&mut self) {
        let priority = self.random.random_range(0..3);
        let path = format!(
            "/v1/elections/{ELECTION}/campaign?session={}&priority={priority}&wait=400ms&keep=true",
            self.session
        );
        while !self.stopped() {
            let call = self.now();
            let Some(reply) = self.caller.post(&path, "here").await else { continue };
            match reply.status {
                200 => {
                    let session = self.session.clone();
                    let ret = self.now();
                    self.shared.terms.fetch_add(1, Ordering::Relaxed);
                    let token = reply.number("token");
                    let sure = self.lead(token).await;
                    self.history.terms.push(ObservedTerm {
                        session,
                        token,
                        call,
                        ret,
                        guaranteed_until: sure,
                    });
                }
                202 => {}
                410 => return,
                _ => panic!("{reply:?}"),
            }
            if !self.renew().await {
                return;
            }
        }
        // Closing the session ends any remaining candidacy or leadership.
        self.caller.call(Method::DELETE, &format!("/v1/sessions/{}", self.session), "", &[]).await;
    }

    /// Leads for a while, and returns the time until which leadership was guaranteed.
    async fn lead(&mut self, token: u64) -> Duration {
        for _ in 0..self.random.random_range(1..4) {
            self.write_as_leader(token).await;
            tokio::time::sleep(Duration::from_millis(self.random.random_range(0..50))).await;
            if !self.renew().await {
                break;
            }
        }
        let lost = self.renewed + TTL;
        if self.chance(25) {
            // Sleep past the TTL, then act as if still the leader.
            tokio::time::sleep(TTL + TTL / 2).await;
            self.write_as_leader(token).await;
            return lost;
        }
        let rejoin = if self.chance(30) { "&rejoin=true" } else { "" };
        let resigns = self.now();
        let session = &self.session;
        let path = format!("/v1/elections/{ELECTION}/resign?session={session}&token={token}{rejoin}");
        self.caller.post(&path, "").await;
        self.write_as_leader(token).await;
        resigns.min(lost)
    }

    /// Writes a key that is guarded by the fencing token, and proclaims a value.
    async fn write_as_leader(&mut self, token: u64) {
        let session = &self.session;
        let held = format!("elections/{ELECTION}; token={token}");
        let output = format!("/v1/elections/{ELECTION}/proclaim?session={session}&token={token}");
        let written =
            self.caller.call(Method::PUT, "/v1/kv/led", &token.to_string(), &[("if-held", &held)]).await;
        let replies = [written, self.caller.post(&output, "still here").await];
        for reply in replies.into_iter().flatten() {
            match reply.status {
                200 | 201 => {
                    self.history.guarded_writes.push(GuardedWrite { token, revision: reply.revision() });
                }
                409 | 410 | 412 => self.history.stale_writes += 1,
                _ => panic!("{reply:?}"),
            }
        }
    }
}

/// Collects leadership events from one node, and moves to the next node when the stream fails.
async fn observe(shared: Arc<Shared>, mut node: usize) -> Vec<LeadershipEvent> {
    let mut seen = Vec::new();
    let mut after = 0;
    while !shared.stop.load(Ordering::Relaxed) {
        let path = format!("/v1/events?family=elections&after={after}&heartbeat=1s");
        node = (node + 1) % shared.nodes.len();
        let Ok(mut frames) = shared.nodes[node].stream(Method::GET, &path).await else { continue };
        while frames.status == 200 && !shared.stop.load(Ordering::Relaxed) {
            let line = frames.line_within(Duration::from_mins(1));
            let Ok(Some(line)) = tokio::time::timeout(Duration::from_secs(2), line).await else { break };
            let Ok(frame) = serde_json::from_str::<Value>(&line) else { break };
            assert_ne!(frame["type"], "gap", "nothing is compacted here");
            let Some(revision) = frame["revision"].as_u64() else { continue };
            for event in frame["events"].as_array().into_iter().flatten() {
                let op = event["op"].as_str().unwrap_or_default();
                if matches!(op, "elected" | "proclaimed" | "vacant") {
                    seen.push((revision, op.to_owned(), event["token"].as_u64()));
                }
            }
            after = after.max(revision);
        }
    }
    seen
}
