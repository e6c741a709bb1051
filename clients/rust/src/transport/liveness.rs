//! Judges whether a route's node still responds, once for all calls, waits and streams
//! (`docs/internals/design/clients.md`).
//!
//! Silence alone is no reason to move. If every node is slow, or this process is, repeating the requests elsewhere would
//! only add load. A node therefore counts as silent only while another one responds.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::ClusterIdentity;
use futures::stream::{FuturesUnordered, StreamExt};
use reqwest::StatusCode;
use reqwest::header::HeaderMap;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{ClusterAffinity, Route, Routes, Transport};

/// The probe interval while the cluster responds quickly.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the other nodes have to respond to their probes.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Lets responses that arrive together count together, as after a pause of this process.
const VERDICT_DELAY: Duration = Duration::from_millis(200);
/// Slow responses vary widely, so a single URL gets this multiple of the time that the other probe took.
const VERDICT_FACTOR: u32 = 6;
const MAX_VERDICT_DELAY: Duration = Duration::from_secs(2);
/// The time between the first probes on new connections to a single URL.
pub(super) const SEARCH_INTERVAL: Duration = Duration::from_millis(200);

/// What is known about the node of one route.
#[derive(Debug)]
pub(crate) struct Liveness {
    route: Route,
    activity: Mutex<Activity>,
    /// Notified when the last open request ends.
    idle: Notify,
    is_silent: watch::Sender<bool>,
    is_single_url: bool,
}

#[derive(Debug)]
struct Activity {
    open_requests: usize,
    is_monitored: bool,
    /// When the node last sent anything.
    heard: Option<Instant>,
    /// When the node last sent anything, or got a request after having none.
    quiet_since: Instant,
}

/// The node was judged silent, and the client has moved to one that responds.
pub(crate) struct NodeSilent;

impl Liveness {
    /// The routes of a single URL have a `shared_verdict`.
    pub(super) fn new(route: Route, shared_verdict: Option<watch::Sender<bool>>) -> Self {
        let activity =
            Activity { open_requests: 0, is_monitored: false, heard: None, quiet_since: Instant::now() };
        Self {
            route,
            activity: Mutex::new(activity),
            idle: Notify::new(),
            is_single_url: shared_verdict.is_some(),
            is_silent: shared_verdict.unwrap_or_default(),
        }
    }

    pub(crate) fn route(&self) -> Route {
        self.route
    }

    pub(crate) fn note_heard(&self) {
        let mut activity = self.activity();
        let now = Instant::now();
        activity.heard = Some(now);
        activity.quiet_since = now;
    }

    /// Records data on a stream. Behind a single URL, it says nothing about the nodes that have the other requests.
    pub(crate) fn note_frame(&self) {
        let is_alone = self.activity().open_requests == 0;
        if is_alone || !self.is_single_url {
            self.note_heard();
        }
    }

    pub(crate) fn was_heard_since(&self, start: Instant) -> bool {
        self.activity().heard.is_some_and(|heard| heard > start)
    }

    fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts one request as open, until it is dropped.
struct OpenRequest<'a>(&'a Liveness);

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        let mut activity = self.0.activity();
        activity.open_requests -= 1;
        if activity.open_requests == 0 {
            self.0.idle.notify_waiters();
        }
    }
}

impl Transport {
    /// Waits for something from a node, unless that node is judged silent first.
    pub(crate) async fn while_responsive<T>(
        &self,
        node: &Arc<Liveness>,
        response: impl Future<Output = T>,
    ) -> Result<T, NodeSilent> {
        let _request = self.open_request(node);
        let mut is_silent = node.is_silent.subscribe();
        tokio::select! {
            biased;
            response = response => Ok(response),
            _ = is_silent.wait_for(|is_silent| *is_silent) => Err(NodeSilent),
        }
    }

    fn open_request<'a>(&self, node: &'a Arc<Liveness>) -> OpenRequest<'a> {
        let mut activity = node.activity();
        activity.open_requests += 1;
        if activity.open_requests == 1 {
            activity.quiet_since = Instant::now();
        }
        let needs_monitor = !std::mem::replace(&mut activity.is_monitored, true);
        drop(activity);
        if needs_monitor {
            // A task of its own, because the caller may stop polling its request.
            let routes = Arc::clone(&self.routes);
            let affinity = Arc::clone(&self.affinity);
            tokio::spawn(Monitor { routes, affinity, node: Arc::clone(node), is_running: true }.run());
        }
        OpenRequest(node)
    }
}

/// Probes a quiet node while it has open requests.
struct Monitor {
    routes: Arc<Routes>,
    affinity: Arc<ClusterAffinity>,
    node: Arc<Liveness>,
    is_running: bool,
}

/// If the runtime shuts down, the next request starts another monitor.
impl Drop for Monitor {
    fn drop(&mut self) {
        if self.is_running {
            self.node.activity().is_monitored = false;
        }
    }
}

impl Monitor {
    async fn run(mut self) {
        let node = Arc::clone(&self.node);
        let mut own_pool = None;
        let mut skipped = 0;
        loop {
            let idle = node.idle.notified();
            let Some(due) = self.next_probe() else { return };
            if due > Instant::now() {
                // The interval can shrink meanwhile.
                sleep_until(due.min(Instant::now() + PROBE_INTERVAL)).await;
                continue;
            }

            let started = Instant::now();
            let interval = self.routes.probe_interval();
            if self.routes.balancer().needs_proof() {
                // This needs no verdict, because a response reports a further silent member.
                if self.routes.probe_idle().await {
                    node.note_heard();
                } else {
                    self.routes.start_probe(skipped);
                    skipped += 1;
                }
                sleep_until(started + interval).await;
                continue;
            }

            // The probe has its own connection, so that it never waits behind the client's other requests.
            own_pool = own_pool.or_else(|| self.routes.new_pool(self.routes.address(node.route)).ok());
            let Some(pool) = &own_pool else { return };
            let verdict = tokio::select! {
                () = idle => continue,
                verdict = timeout(interval + SEARCH_TIMEOUT, self.judge(pool, interval)) => verdict,
            };

            self.routes.act_on_report();
            if let Ok(Some((endpoint, pool))) = verdict {
                if node.is_single_url {
                    return self.routes.note_silence(started);
                }

                let from = self.routes.endpoint(node.route);
                let to = &self.routes.endpoints[endpoint];
                tracing::warn!(from, to, "a node is silent, so its requests move");
                self.routes.leave_silent(node.route, endpoint, pool);
                node.is_silent.send_replace(true);
                return;
            }
            sleep_until(started + PROBE_INTERVAL).await;
        }
    }

    /// Returns when the node has been quiet for too long, or `None` to end because it has no open request.
    fn next_probe(&mut self) -> Option<Instant> {
        let mut activity = self.node.activity();
        self.is_running = activity.open_requests > 0;
        activity.is_monitored = self.is_running;
        self.is_running.then(|| activity.quiet_since + self.routes.probe_interval())
    }

    /// Returns an endpoint that responds although this node does not, with the connection that reached it.
    async fn judge(&self, pool: &reqwest::Client, patience: Duration) -> Option<(usize, reqwest::Client)> {
        let started = Instant::now();
        let is_heard = || self.node.was_heard_since(started);
        let alternative = async {
            sleep(patience).await;
            if is_heard() {
                return None;
            }
            let found = self.find_responsive_endpoint().await;
            (!is_heard()).then_some(found)
        };

        tokio::select! {
            biased;
            Some((_, headers)) = probe(pool, self.routes.endpoint(self.node.route)) => {
                self.routes.record_report(&headers);
                self.routes.last_response.set(started.elapsed());
                self.node.note_heard();
                None
            }
            found = alternative => found,
        }
    }

    fn verdict_delay(&self, took: Duration) -> Duration {
        if !self.node.is_single_url {
            return VERDICT_DELAY;
        }
        (VERDICT_FACTOR * took).clamp(VERDICT_DELAY, MAX_VERDICT_DELAY)
    }

    /// Probes all other endpoints, and resolves a verdict's delay after one has responded. A single URL may be a load
    /// balancer, where a new connection can reach another node.
    async fn find_responsive_endpoint(&self) -> (usize, reqwest::Client) {
        let endpoints = &self.routes.endpoints;
        let own = self.node.route;
        let others: Vec<_> = if self.node.is_single_url {
            let width = self.routes.balancer().start_search();
            let addresses = self.routes.address(own) + 1..;
            (0..width).zip(addresses).map(|(step, address)| (0, address, SEARCH_INTERVAL * step)).collect()
        } else {
            std::iter::successors(Some(own.next()), |route| Some(route.next()))
                .take(endpoints.len() - 1)
                .map(|route| (route.index(endpoints.len()), self.routes.address(route), Duration::ZERO))
                .collect()
        };

        let try_endpoint = |(index, address, delay): (usize, usize, Duration)| async move {
            sleep(delay).await;
            let pool = self.routes.new_pool(address).ok()?;
            let sent = Instant::now();
            let (status, headers) = probe(&pool, &endpoints[index]).await?;
            self.routes.record_report(&headers);
            self.routes.act_on_report();

            let cluster = headers.get(ClusterIdentity::HEADER).and_then(|it| it.to_str().ok()?.parse().ok());
            let is_foreign =
                self.affinity.chosen().zip(cluster).is_some_and(|(chosen, it)| chosen.conflicts_with(&it));
            // A proxy or web server can respond too, but not with a revision.
            if !status.is_success() || !headers.contains_key("coracle-revision") || is_foreign {
                return None;
            }

            sleep(self.verdict_delay(sent.elapsed())).await;
            Some((index, pool))
        };

        let mut probes: FuturesUnordered<_> = others.into_iter().map(try_endpoint).collect();
        while let Some(found) = probes.next().await {
            if let Some(found) = found {
                return found;
            }
        }
        std::future::pending().await
    }
}

/// Sends a request that needs neither credentials nor a leader, and returns the head of any response.
pub(super) async fn probe(pool: &reqwest::Client, base: &str) -> Option<(StatusCode, HeaderMap)> {
    let response = pool.get(format!("{base}/livez")).send().await.ok()?;
    let head = (response.status(), response.headers().clone());
    // Reading the body keeps the connection.
    let _ = response.bytes().await;
    Some(head)
}
