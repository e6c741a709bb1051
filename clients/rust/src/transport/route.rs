//! Tracks the current route to the cluster: one endpoint and the connections to it.
//!
//! All calls use the current route until it fails. Its connections are then dropped, even if there is no other
//! endpoint, because a load balancer chooses a node per connection rather than per request.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_tls::Refusal;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;

use crate::Error;
use crate::call::ApiCall;
use crate::transport::balancer::Balancer;
use crate::transport::dns::{DnsResolver, RotatedResolver};
use crate::transport::hedge::ResponseTime;
use crate::transport::liveness::{Liveness, PROBE_INTERVAL};
use crate::transport::tls::ReloadableTls;

/// How long an endpoint may leave abandoned attempts without any response before the client leaves it.
const MAX_SILENCE: Duration = Duration::from_secs(1);

/// How long failovers skip the endpoint of a silent node.
const AVOID_SILENT: Duration = Duration::from_secs(5);
/// Connections are closed after being idle for this long, so that a burst of calls does not keep them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies a route by the number of failovers that preceded it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Route(usize);

impl Route {
    /// Returns the index of this route's endpoint, given the number of endpoints.
    pub(super) fn index(self, endpoints: usize) -> usize {
        self.0 % endpoints
    }

    pub(super) fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }

    /// Returns the next route to the endpoint with this index.
    fn next_at(self, index: usize, endpoints: usize) -> Self {
        let mut route = self.next();
        while route.index(endpoints) != index {
            route = route.next();
        }
        route
    }
}

/// A client's endpoints, and the connection pools of the current route.
pub(crate) struct Routes {
    /// The base URLs, without trailing slashes. There is at least one.
    pub(crate) endpoints: Vec<String>,
    tls: Mutex<ReloadableTls>,
    resolver: Arc<DnsResolver>,
    connect_timeout: Duration,
    current: Mutex<CurrentRoute>,
    /// The endpoint that was last judged silent, and when.
    last_silent: Mutex<Option<(usize, Instant)>>,
    balancer: Mutex<Balancer>,
    /// How long the last probe or renewal took.
    pub(super) last_response: ResponseTime,
    /// Has a permit for each connection that was offered to the balancer, so that attempts get them in turn.
    pub(super) offers: Semaphore,
}

/// The current route. Its connection pools are created on first use.
#[derive(Default)]
struct CurrentRoute {
    route: Route,
    calls: Option<reqwest::Client>,
    /// Renewals have their own pool, because long polls can use all streams of an HTTP/2 connection, and unread watches
    /// can fill its flow-control window.
    renewals: Option<reqwest::Client>,
    /// The position of the address with which its connections begin, among those of the host name.
    address: Arc<AtomicUsize>,
    has_responded: bool,
    /// How many routes in a row before this one have failed for wrong settings.
    misconfigured_before: usize,
    liveness: Option<Arc<Liveness>>,
    last_finished: Option<Instant>,
    /// The start of the first attempt that was abandoned after `last_finished`.
    silent_since: Option<Instant>,
}

impl CurrentRoute {
    fn new(route: Route, address: usize) -> Self {
        Self { route, address: Arc::new(address.into()), ..Self::default() }
    }
}

/// An attempt in progress. If its caller abandons it, that counts against the endpoint, because a caller whose deadline
/// is shorter than the attempt's timeout would otherwise never leave a frozen node.
pub(super) struct PendingAttempt<'a> {
    routes: &'a Routes,
    route: Route,
    /// `None` once it has finished, and for a call that waits.
    started: Option<Instant>,
}

impl PendingAttempt<'_> {
    pub(super) fn finish(mut self) {
        self.started = None;
        let mut current = self.routes.current();
        if current.route == self.route {
            current.last_finished = Some(Instant::now());
            current.silent_since = None;
        }
    }
}

impl Drop for PendingAttempt<'_> {
    fn drop(&mut self) {
        let Some(started) = self.started else { return };
        let mut current = self.routes.current();
        if current.route == self.route
            && current.last_finished.is_none_or(|finished| finished <= started)
            && current.silent_since.get_or_insert(started).elapsed() >= MAX_SILENCE
        {
            drop(current);
            self.routes.fail_over(self.route);
        }
    }
}

impl Routes {
    pub(crate) fn new(endpoints: Vec<String>, tls: ReloadableTls, connect_timeout: Duration) -> Self {
        Self {
            endpoints,
            tls: Mutex::new(tls),
            resolver: Arc::default(),
            connect_timeout,
            current: Mutex::default(),
            last_silent: Mutex::default(),
            balancer: Mutex::default(),
            last_response: ResponseTime::default(),
            offers: Semaphore::new(0),
        }
    }

    pub(crate) fn endpoint(&self, route: Route) -> &str {
        &self.endpoints[route.index(self.endpoints.len())]
    }

    pub(super) fn is_single_url(&self) -> bool {
        self.endpoints.len() == 1
    }

    /// Returns whether a call's misconfigured attempts stand for every known address of every URL. Its own count is not
    /// enough, because other calls may have moved past a usable address.
    pub(super) fn has_tried_all(&self, attempts: usize) -> bool {
        attempts.min(self.current().misconfigured_before)
            >= self.endpoints.len() * self.resolver.most_addresses()
    }

    /// Returns the position of the route's address among those of its host name. Each visit of a URL takes the next one.
    pub(super) fn address(&self, route: Route) -> usize {
        let current = self.current();
        let is_known = current.route == route || self.is_single_url();
        if is_known { current.address.load(Relaxed) } else { route.0 / self.endpoints.len() }
    }

    /// Makes the route's new connections begin with the address that has responded.
    pub(super) fn note_response(&self, route: Route, response: &reqwest::Response) {
        let peer = response.url().domain().zip(response.remote_addr());
        let position = peer.and_then(|(name, peer)| self.resolver.position(name, peer.ip()));
        let mut current = self.current();
        if let Some(position) = position
            && current.route == route
        {
            current.address.store(position, Relaxed);
            current.has_responded = true;
        }
    }

    /// Replaces the failover after a broken connection, which is no reason to leave an address that has responded.
    pub(crate) fn note_broken(&self, route: Route) {
        let mut current = self.current();
        if current.route == route && current.has_responded && self.is_single_url() {
            *current = CurrentRoute::new(route.next(), current.address.load(Relaxed));
        }
    }

    pub(crate) fn in_use(&self) -> Route {
        self.current().route
    }

    /// Returns a copy on the same route, without its connections.
    pub(super) fn with_new_connections(&self) -> Self {
        let apart = Self::new(self.endpoints.clone(), self.tls().clone(), self.connect_timeout);
        let route = self.in_use();
        *apart.current() = CurrentRoute::new(route, self.address(route));
        apart
    }

    /// Returns the current route and its connection pool for this kind of call.
    pub(super) fn pool_for(&self, call: &ApiCall) -> Result<(Route, reqwest::Client), Error> {
        let mut current = self.current();
        let CurrentRoute { route, calls, renewals, address, .. } = &mut *current;
        let pool = match if call.is_renewal() { renewals } else { calls } {
            Some(pool) => pool,
            none => none.insert(self.pool_at(Arc::clone(address))?),
        };
        Ok((*route, pool.clone()))
    }

    pub(super) fn start_attempt(&self, route: Route, call: &ApiCall) -> PendingAttempt<'_> {
        PendingAttempt { routes: self, route, started: call.wait.is_zero().then(Instant::now) }
    }

    /// Switches to the next endpoint with new connections, unless another call has already failed over from `route`.
    /// Calls in progress continue.
    pub(crate) fn fail_over(&self, route: Route) {
        self.leave(route, false);
    }

    /// Like [`Self::fail_over`], and counts the routes that are left for wrong settings.
    pub(super) fn leave(&self, route: Route, is_misconfigured: bool) {
        let avoided =
            self.last_silent().filter(|(_, at)| at.elapsed() < AVOID_SILENT).map(|(index, _)| index);
        let mut current = self.current();
        if current.route == route {
            let is_avoided = avoided == Some(route.next().index(self.endpoints.len()));
            let route = if is_avoided { route.next().next() } else { route.next() };
            let following = current.address.load(Relaxed) + 1;
            let address = if self.is_single_url() { following } else { route.0 / self.endpoints.len() };
            let misconfigured_before = if is_misconfigured { current.misconfigured_before + 1 } else { 0 };
            *current = CurrentRoute { misconfigured_before, ..CurrentRoute::new(route, address) };
        }
    }

    /// Switches from a silent node to the `responsive` endpoint, with the connection that has reached it. Does nothing
    /// if the client already uses another endpoint.
    pub(super) fn leave_silent(&self, silent: Route, responsive: usize, pool: reqwest::Client) {
        let count = self.endpoints.len();
        *self.last_silent() = Some((silent.index(count), Instant::now()));
        let mut current = self.current();
        if current.route.index(count) == silent.index(count) {
            let route = current.route.next_at(responsive, count);
            *current = CurrentRoute { calls: Some(pool), ..CurrentRoute::new(route, route.0 / count) };
        }
    }

    /// Moves back to the endpoint of an earlier route, which has turned out to respond first.
    pub(super) fn return_to(&self, earlier: Route) {
        let count = self.endpoints.len();
        let mut current = self.current();
        if current.route.index(count) != earlier.index(count) {
            *current =
                CurrentRoute::new(current.route.next_at(earlier.index(count), count), earlier.0 / count);
        }
    }

    /// Returns how long a node with open requests may be quiet before it is probed, and how long that probe may take
    /// before the other nodes are probed too.
    pub(super) fn probe_interval(&self) -> Duration {
        PROBE_INTERVAL.max(self.last_response.patience())
    }

    /// Returns what is known about a route's node. Requests on the current route share it.
    pub(crate) fn liveness(&self, route: Route) -> Arc<Liveness> {
        let mut current = self.current();
        let shared_verdict = || self.is_single_url().then(|| self.balancer().is_silent.clone());
        let new = || Arc::new(Liveness::new(route, shared_verdict()));
        if current.route == route { Arc::clone(current.liveness.get_or_insert_with(new)) } else { new() }
    }

    /// Drops the idle connections. Calls in progress continue.
    pub(crate) fn disconnect(&self) {
        self.balancer().disconnect();
        let mut current = self.current();
        *current = CurrentRoute::new(current.route, current.address.load(Relaxed));
    }

    /// Finds out why an endpoint rejects the client certificate. TLS 1.3 sends the alert after the handshake, so this
    /// connects and then reads.
    pub(super) async fn probe_tls_rejection(&self, route: Route) -> Option<Refusal> {
        let url = url::Url::parse(self.endpoint(route)).ok().filter(|url| url.scheme() == "https")?;
        let host = url.host_str()?.trim_matches(['[', ']']);
        let port = url.port_or_known_default()?;
        let name = ServerName::try_from(host.to_owned()).ok()?;
        let connector = TlsConnector::from(Arc::new(self.tls().config.clone()));
        let listen = async {
            let tcp = TcpStream::connect((host, port)).await?;
            let mut stream = connector.connect(name, tcp).await?;
            // A server that accepts the certificate closes in response. One that rejects it may already have closed.
            let _ = stream.shutdown().await;
            stream.read(&mut [0]).await
        };
        Refusal::of(&tokio::time::timeout(self.connect_timeout, listen).await.ok()?.err()?)
    }

    /// Reloads the TLS files. If they have changed, later calls use new connections and the result is true.
    pub(super) fn reload_tls(&self) -> bool {
        let is_new = self.tls().reload();
        if is_new {
            self.disconnect();
        }
        is_new
    }

    pub(super) fn has_tls_files(&self) -> bool {
        self.tls().is_reloadable()
    }

    pub(super) fn has_client_certificate(&self) -> bool {
        let tls = self.tls();
        tls.is_reloadable() && tls.options.cert_file.is_some()
    }

    fn tls(&self) -> MutexGuard<'_, ReloadableTls> {
        self.tls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn current(&self) -> MutexGuard<'_, CurrentRoute> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last_silent(&self) -> MutexGuard<'_, Option<(usize, Instant)>> {
        self.last_silent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn balancer(&self) -> MutexGuard<'_, Balancer> {
        self.balancer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn new_pool(&self, address: usize) -> Result<reqwest::Client, Error> {
        self.pool_at(Arc::new(address.into()))
    }

    fn pool_at(&self, address: Arc<AtomicUsize>) -> Result<reqwest::Client, Error> {
        reqwest::Client::builder()
            .tls_backend_preconfigured(self.tls().config.clone())
            .dns_resolver(Arc::new(RotatedResolver { names: Arc::clone(&self.resolver), first: address }))
            .connect_timeout(self.connect_timeout)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            // Retry in this crate only, where it is known which calls are idempotent.
            .retry(reqwest::retry::never())
            // A proxy between a service and its coordination cluster would be one more point of failure.
            .no_proxy()
            // A node abandons a long poll during a network outage. Only a keep-alive probe detects that afterwards.
            .tcp_keepalive(Duration::from_secs(5))
            .tcp_keepalive_interval(Duration::from_secs(2))
            .http2_keep_alive_interval(Duration::from_secs(5))
            .http2_keep_alive_timeout(Duration::from_secs(5))
            .user_agent(concat!("coracle-client/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| Error::Tls(error.to_string()))
    }
}

impl std::fmt::Debug for Routes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Routes").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TlsOptions;

    #[test]
    fn a_call_tries_the_endpoint_that_another_call_has_left() {
        let tls = ReloadableTls::load(TlsOptions::default(), false).unwrap();
        let routes = Routes::new(vec!["http://bad".into(), "http://good".into()], tls, Duration::MAX);

        // One call fails twice at the first endpoint. Between those attempts, another one leaves the second.
        routes.leave(routes.in_use(), true);
        routes.fail_over(routes.in_use());
        routes.leave(routes.in_use(), true);
        assert!(!routes.has_tried_all(2));

        routes.leave(routes.in_use(), true);
        assert!(routes.has_tried_all(3));
        assert!(!routes.has_tried_all(1));
    }
}
