//! Keeps a client with a single URL away from a silent node behind it (`docs/internals/design/clients.md`).
//!
//! The client cannot tell which node has an unanswered request. So when a member falls silent, it repeats all open
//! attempts. For a while, it then uses connections that have responded since, which cannot lead to that member.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use coracle_api::Span;
use futures::FutureExt;
use reqwest::header::HeaderMap;
use reqwest::{StatusCode, Url};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::Routes;
use super::liveness::{SEARCH_INTERVAL, probe};

/// How long attempts need proven connections after the last sign of a silent node.
const PROOF_PERIOD: Duration = Duration::from_secs(30);
/// A pool closes a connection that is idle for longer, and would replace it with an unproven one.
const PROOF_LIFETIME: Duration = Duration::from_secs(8);
/// How long a probe on a new connection may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
/// How many new connections may look for a node that responds.
const SEARCH_WIDTH: u32 = 8;
/// A search this soon after another means that the URL is slow or down as a whole.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);

/// A pool that one request uses at a time, so that it has a single connection.
#[derive(Clone)]
pub(super) struct Connection(reqwest::Client);

/// What is known about silent nodes behind a single URL.
#[derive(Default)]
pub(super) struct Balancer {
    /// Ends the attempts on all routes since `restarted`.
    pub(super) is_silent: watch::Sender<bool>,
    restarted: Option<Instant>,
    proof_until: Option<Instant>,
    /// When a member fell silent, according to a response that has not been acted on.
    reported: Option<Instant>,
    searched: Option<Instant>,
    /// The proven connections, which outlast a failover, with the time of their last response.
    idle: VecDeque<(Connection, Instant)>,
    /// The probes on new connections.
    probes: Vec<JoinHandle<()>>,
    /// When the latest finished probe began. If nothing was proven since, probes are futile.
    probed: Option<Instant>,
    proved: Option<Instant>,
}

impl Balancer {
    pub(super) fn needs_proof(&self) -> bool {
        self.proof_until.is_some_and(|until| Instant::now() < until)
    }

    pub(super) fn disconnect(&mut self) {
        self.idle.clear();
        self.probes.drain(..).for_each(|probe| probe.abort());
    }

    /// Starts a search for a node that responds, and returns how many connections it may open.
    pub(super) fn start_search(&mut self) -> u32 {
        let previous = self.searched.replace(Instant::now());
        if previous.is_some_and(|at| at.elapsed() < SEARCH_PAUSE) { 1 } else { SEARCH_WIDTH }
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

    /// Starts or prolongs the need for proof. Repeats all open attempts, unless that was done after the silence began.
    pub(super) fn note_silence(&self, since: Instant) {
        let now = Instant::now();
        let mut balancer = self.balancer();
        let is_known = balancer.needs_proof() && balancer.restarted > Some(since);
        balancer.proof_until = Some(now + PROOF_PERIOD);
        if is_known {
            return;
        }

        balancer.restarted = Some(now);
        balancer.probed = None;
        balancer.idle.clear();
        let is_silent = std::mem::replace(&mut balancer.is_silent, watch::Sender::new(false));
        drop(balancer);
        self.fail_over(self.in_use());
        tracing::warn!(url = self.endpoints[0], "a node is silent, so all requests move to new connections");
        is_silent.send_replace(true);
    }

    /// Sends a request on the first proven connection from any source, or on a new one if probes are futile. The
    /// response's extensions have that [`Connection`], to [keep](Self::keep) once the body has been read.
    pub(super) async fn send_proven(
        self: &Arc<Self>,
        request: reqwest::RequestBuilder,
    ) -> reqwest::Result<reqwest::Response> {
        let (shared_pool, request) = request.build_split();
        let request = request?;
        let proven = tokio::select! {
            biased;
            idle = self.next_idle() => Some(idle),
            () = self.keep_probing(is_wait(request.url())) => None,
        };
        let Some(connection) = proven.or_else(|| self.new_connection(0)) else {
            return shared_pool.execute(request).await;
        };

        // Another task returns the connection to its pool after the previous response.
        sleep(Duration::from_millis(1)).await;
        let mut response = connection.0.execute(request).await?;
        response.extensions_mut().insert(connection);
        Ok(response)
    }

    /// Offers a connection to all attempts if its whole response is proof of a working node.
    pub(super) fn keep(&self, connection: Connection, status: StatusCode) -> bool {
        let is_proof = status != StatusCode::GONE && !status.is_server_error();
        if is_proof {
            let mut balancer = self.balancer();
            balancer.proved = Some(Instant::now());
            balancer.idle.push_back((connection, Instant::now()));
            self.offers.add_permits(1);
        }
        is_proof
    }

    async fn next_idle(&self) -> Connection {
        loop {
            if let Ok(offer) = self.offers.acquire().await {
                offer.forget();
            }
            if let Some((idle, responded)) = self.balancer().idle.pop_front()
                && responded.elapsed() < PROOF_LIFETIME
            {
                return idle;
            }
        }
    }

    /// Probes new connections at growing intervals, for as long as proof is needed.
    async fn keep_probing(self: &Arc<Self>, is_long: bool) {
        // A wait or stream would stay at a silent node for its whole length.
        let goes_on = |it: &Balancer| it.needs_proof() && (is_long || it.probed <= it.proved);

        let mut sent = 0;
        while goes_on(&self.balancer()) {
            self.start_probe(sent);
            sleep(SEARCH_INTERVAL * (1 << sent.min(3))).await;
            sent += 1;
        }
    }

    /// Probes a new connection. The probe outlasts the attempt that needed it.
    pub(super) fn start_probe(self: &Arc<Self>, skipped: usize) {
        let mut balancer = self.balancer();
        balancer.probes.retain(|probe| !probe.is_finished());

        let routes = Arc::clone(self);
        balancer.probes.push(tokio::spawn(async move {
            let began = Some(Instant::now());
            routes.prove(routes.new_connection(skipped), PROBE_TIMEOUT).await;

            let mut balancer = routes.balancer();
            balancer.probed = balancer.probed.max(began);
        }));
    }

    /// Returns whether there is an idle connection that responds to a probe.
    pub(super) async fn probe_idle(&self) -> bool {
        self.prove(self.next_idle().now_or_never(), self.probe_interval()).await == Some(true)
    }

    async fn prove(&self, connection: Option<Connection>, limit: Duration) -> Option<bool> {
        let connection = connection?;
        let (status, headers) = timeout(limit, probe(&connection.0, &self.endpoints[0])).await.ok()??;
        self.record_report(&headers);
        self.act_on_report();
        Some(self.keep(connection, status))
    }

    /// Returns a connection that skips that many addresses after the current one.
    fn new_connection(&self, skipped: usize) -> Option<Connection> {
        self.new_pool(self.address(self.in_use()) + skipped).ok().map(Connection)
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
