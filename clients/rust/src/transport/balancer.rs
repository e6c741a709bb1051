//! Keeps a client with a single URL away from a silent node behind it (ADR 0069).
//!
//! The client cannot tell which node has an unanswered request. So when a member falls silent, it repeats all open
//! attempts. For a while, it then sends requests only on connections that have just responded to a probe.

use std::time::Duration;

use coracle_api::Span;
use reqwest::Url;
use reqwest::header::HeaderMap;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use super::liveness::probe;
use super::{Route, Routes};

/// How long connections are checked after the last sign of a silent node.
const CHECK_PERIOD: Duration = Duration::from_secs(30);
/// How long checks are skipped after they have proved too slow to tell the nodes apart.
const CHECK_PAUSE: Duration = Duration::from_secs(10);
const MIN_PATIENCE: Duration = Duration::from_millis(100);
const MAX_PATIENCE: Duration = Duration::from_secs(1);
/// How many new connections may look for a node that responds.
const SEARCH_WIDTH: u32 = 8;
/// A search this soon after another means that the URL is slow or down as a whole.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);

/// More checks at once would delay each other, time out, and open ever more connections.
const MAX_CHECKS: usize = 32;
/// How long a lane's successful renewal replaces the check for the next one. Otherwise [`MAX_CHECKS`] would limit a client
/// to 32 renewals per round trip.
const RENEWAL_PROOF: Duration = Duration::from_secs(1);

/// Limits the checks in flight. Renewals have their own slots, so that the caller cannot occupy them.
pub(super) struct CheckSlots {
    calls: Semaphore,
    renewals: Semaphore,
}

impl Default for CheckSlots {
    fn default() -> Self {
        Self { calls: Semaphore::new(MAX_CHECKS), renewals: Semaphore::new(MAX_CHECKS) }
    }
}

/// What is known about silent nodes behind a single URL.
pub(super) struct Balancer {
    /// Ends the attempts on all routes since `restarted`.
    pub(super) is_silent: watch::Sender<bool>,
    restarted: Option<Instant>,
    checks_until: Option<Instant>,
    paused: Option<Instant>,
    /// When a member fell silent, according to a response that has not been acted on.
    reported: Option<Instant>,
    searched: Option<Instant>,
    /// How long a check may take.
    patience: Duration,
    /// When a check or a renewal last succeeded on a lane.
    succeeded: Option<Instant>,
}

impl Default for Balancer {
    fn default() -> Self {
        Self {
            is_silent: watch::Sender::new(false),
            restarted: None,
            checks_until: None,
            paused: None,
            reported: None,
            searched: None,
            patience: MIN_PATIENCE,
            succeeded: None,
        }
    }
}

impl Balancer {
    pub(super) fn is_checking(&self) -> bool {
        self.checks_until.is_some_and(|until| Instant::now() < until)
            && self.paused.is_none_or(|at| at.elapsed() >= CHECK_PAUSE)
    }

    /// Lowers the patience only gradually, because a busy node responds to some checks at once.
    fn note_passed(&mut self, took: Duration) {
        self.patience = (3 * took).max(self.patience * 9 / 10).clamp(MIN_PATIENCE, MAX_PATIENCE);
        self.succeeded = Some(Instant::now());
    }

    /// Returns the limit for the next check of an attempt that `began` at that time.
    fn note_timeout(&mut self, limit: Duration, began: Instant, is_last: bool) -> Duration {
        if self.succeeded < Some(began) {
            // The whole URL may be slow, which all attempts learn together.
            self.patience = (self.patience * 4 / 3).min(MAX_PATIENCE);
            if is_last {
                self.paused = Some(Instant::now());
            }
        }
        (limit * 4 / 3).max(self.patience)
    }

    /// Starts a search for a node that responds, and returns how many connections it may open.
    pub(super) fn start_search(&mut self) -> u32 {
        let previous = self.searched.replace(Instant::now());
        if previous.is_some_and(|at| at.elapsed() < SEARCH_PAUSE) { 1 } else { SEARCH_WIDTH }
    }
}

/// A pool that one attempt uses at a time, so that its request gets the connection that its probe has left idle.
pub(super) struct Lane {
    pub(super) pool: reqwest::Client,
    pub(super) address: usize,
    /// When its last request succeeded, if that was a renewal.
    renewed: Option<Instant>,
}

impl Lane {
    pub(super) fn has_just_renewed(&self) -> bool {
        self.renewed.is_some_and(|at| at.elapsed() < RENEWAL_PROOF)
    }
}

impl Routes {
    /// Remembers a response's `Coracle-Silent` for [`Self::act_on_report`], which would end the response's own attempt.
    pub(super) fn record_report(&self, headers: &HeaderMap) {
        if self.is_single_url()
            && let Some(since) = silent_since(headers)
        {
            self.balancer().reported = Some(since);
        }
    }

    pub(super) fn act_on_report(&self) {
        let reported = self.balancer().reported.take();
        if let Some(since) = reported {
            self.note_silence(since);
        }
    }

    /// Starts or prolongs the checks. Repeats all open attempts, unless they were checked after the silence began.
    pub(super) fn note_silence(&self, since: Instant) {
        let now = Instant::now();
        let mut balancer = self.balancer();
        let is_known = balancer.checks_until > Some(now) && balancer.restarted.is_some_and(|at| at > since);
        if balancer.checks_until <= Some(now) {
            balancer.patience = MIN_PATIENCE;
        }
        balancer.checks_until = Some(now + CHECK_PERIOD);
        if is_known {
            return;
        }

        balancer.restarted = Some(now);
        balancer.paused = None;
        let is_silent = std::mem::replace(&mut balancer.is_silent, watch::Sender::new(false));
        drop(balancer);
        self.close_lanes();
        self.fail_over(self.in_use());
        tracing::warn!(url = self.endpoints[0], "a node is silent, so all requests move to new connections");
        is_silent.send_replace(true);
    }

    /// Sends a request on a connection that has just responded, or else on its own pool.
    pub(super) async fn send_checked(
        &self,
        request: reqwest::RequestBuilder,
    ) -> reqwest::Result<reqwest::Response> {
        let (pool, request) = request.build_split();
        let request = request?;
        let is_renewal = request.url().path().ends_with("/renew");
        let is_wait = is_wait(request.url());
        let slots = if is_renewal { &self.check_slots.renewals } else { &self.check_slots.calls };
        let slot = slots.acquire().await;

        // The client may have failed over meanwhile.
        let route = self.in_use();
        let checked = match is_renewal.then(|| self.take_renewed_lane()).flatten() {
            Some(lane) => Some(lane),
            None => self.checked_lane(route, is_wait).await,
        };
        drop(slot);
        let Some(mut lane) = checked else { return pool.execute(request).await };
        // Another task returns the lane's connection to the pool.
        sleep(Duration::from_millis(1)).await;

        let response = lane.pool.execute(request).await?;
        lane.renewed = (is_renewal && response.status().is_success()).then(Instant::now);
        if lane.renewed.is_some() {
            self.balancer().succeeded = lane.renewed;
        }
        self.return_lane(route, lane);
        Ok(response)
    }

    /// Returns a lane that has just responded. Gives up if a probe fails, or all are too slow. No probe is too slow for a
    /// wait or stream, which would stay at a silent node for its whole length.
    pub(super) async fn checked_lane(&self, route: Route, is_wait: bool) -> Option<Lane> {
        if !self.balancer().is_checking() {
            return None;
        }

        let mut lane = self.take_lane()?;
        let mut patience = self.balancer().patience;
        let began = Instant::now();
        loop {
            let started = Instant::now();
            if let Ok(response) = timeout(patience, probe(&lane.pool, self.endpoint(route))).await {
                self.record_report(&response?.1);
                self.balancer().note_passed(started.elapsed());
                self.prefer_address(route, lane.address);
                return Some(Lane { renewed: None, ..lane });
            }

            let is_last = patience > MAX_PATIENCE && !is_wait;
            patience = self.balancer().note_timeout(patience, began, is_last);
            if is_last || !self.balancer().is_checking() {
                return None;
            }
            lane = self.new_lane(lane.address + 1)?;
        }
    }

    pub(super) fn new_lane(&self, address: usize) -> Option<Lane> {
        Some(Lane { pool: self.new_pool(address).ok()?, address, renewed: None })
    }
}

fn is_wait(url: &Url) -> bool {
    url.query_pairs().any(|(name, value)| match &*name {
        "watch" => true,
        "wait" => value.parse::<Span>().is_ok_and(|span| !span.as_duration().is_zero()),
        _ => false,
    })
}

/// Parses `Coracle-Silent: ID; ms=N`.
fn silent_since(headers: &HeaderMap) -> Option<Instant> {
    let text = headers.get("coracle-silent")?.to_str().ok()?;
    let millis = text.split(';').find_map(|part| part.trim().strip_prefix("ms="))?;
    Instant::now().checked_sub(Duration::from_millis(millis.parse().ok()?))
}
