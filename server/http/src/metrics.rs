//! Collects and renders a node's Prometheus metrics. Names start with `coracle_`, except for those that etcd has too, and
//! use base units. Every metric must be listed in the manual.

mod contents;
mod dns;
mod etcd;
mod node;
mod process;
mod prometheus_text;
mod samples;
pub mod scraper;

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use coracle_app::App;
use coracle_app::auth::ReadFilter;
use coracle_app::cluster::summary::samples::ResponseTotals;
use coracle_app::cluster::{self, health};
use coracle_app::metrics::object_counts::ObjectCounts;
use http::{Method, StatusCode};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::{encode, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

pub use prometheus_text::to_prometheus_text;

const PREFIX: &str = "coracle";

#[derive(Debug, Clone, PartialEq, Eq, EncodeLabelSet)]
struct ResponseLabels {
    route: &'static str,
    method: &'static str,
    status: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, EncodeLabelSet)]
struct RouteLabels {
    route: &'static str,
}

// Both label sets are looked up for every response. Hashing only the lengths distinguishes nearly all of them, at a
// third of the cost of hashing the text.
impl Hash for ResponseLabels {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.route.len() << 24 | self.method.len() << 16 | usize::from(self.status));
    }
}

impl Hash for RouteLabels {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.route.len());
    }
}

/// A family of gauges with a single label.
type Gauges = Family<[(&'static str, &'static str); 1], Gauge>;

/// The metrics that the HTTP layer records. All others are read from the node on each scrape.
pub struct HttpMetrics {
    registry: Registry,
    object_counts: ObjectCounts,
    requests: Family<ResponseLabels, Counter>,
    /// The sum of `requests`, and its part with a 5xx status. A [`Family`] cannot be summed.
    responses: AtomicU64,
    server_errors: AtomicU64,
    durations: Family<RouteLabels, Histogram, fn() -> Histogram>,
    pub waits: Histogram,
    frames: Counter,
    pub events: Counter,
    pub lagged: Counter,
    pub connections: Counter,
    pub connections_refused: Counter,
    pub connections_shed: Counter,
    pub handshake_failures: Counter,
    expiries: Gauges,
    revocations: Gauges,
    credentials_read: Gauges,
    credentials_refused: Gauges,
}

impl Default for HttpMetrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix(PREFIX);
        let requests = Family::default();
        registry.register("http_requests", "Responses sent on the client port", requests.clone());
        let buckets: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_25, 2.0, 16));
        let durations = Family::new_with_constructor(buckets);
        let help = "Time until the response headers are ready or the request starts to wait";
        registry.register_with_unit("http_request_duration", help, Unit::Seconds, durations.clone());

        let waits = Histogram::new(exponential_buckets(0.01, 4.0, 9));
        registry.register_with_unit(
            "http_wait",
            "Time that requests spent waiting, for example for a lock",
            Unit::Seconds,
            waits.clone(),
        );

        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        let frames = counter("stream_writes", "Writes of one or more frames to watch streams");
        let events = counter("events", "Events and topic messages sent to streams");
        let lagged = counter("lagged", "Watch streams closed because the client read too slowly");
        let connections = counter("connections", "Client connections accepted");
        let connections_refused =
            counter("connections_refused", "Client connections beyond the connection limit");
        let connections_shed =
            counter("connections_shed", "Client connections closed because their memory was needed");
        let handshake_failures = counter("tls_handshake_failures", "Failed TLS handshakes with clients");

        let mut dates = |name: &str, help: &str| {
            let dates = Gauges::default();
            registry.register_with_unit(name, help, Unit::Seconds, dates.clone());
            dates
        };
        let expiries =
            dates("certificate_expiry_timestamp", "Expiry time of the certificate loaded for a setting");
        let revocations =
            dates("crl_next_update_timestamp", "Next-update time of a certificate revocation list");
        let credentials_read =
            dates("credentials_read_timestamp", "Time when the credentials in use on a port were loaded");

        let credentials_refused = Gauges::default();
        let help = "Whether a port's newer credential files failed to load, so that the old ones stay in use";
        registry.register("credentials_refused", help, credentials_refused.clone());

        Self {
            registry,
            object_counts: ObjectCounts::default(),
            requests,
            responses: AtomicU64::default(),
            server_errors: AtomicU64::default(),
            durations,
            waits,
            frames,
            events,
            lagged,
            connections,
            connections_refused,
            connections_shed,
            handshake_failures,
            expiries,
            revocations,
            credentials_read,
            credentials_refused,
        }
    }
}

impl HttpMetrics {
    pub fn record_response(&self, route: &'static str, method: &Method, status: StatusCode, took: Duration) {
        let method = match *method {
            Method::GET => "GET",
            Method::PUT => "PUT",
            Method::POST => "POST",
            Method::DELETE => "DELETE",
            Method::HEAD => "HEAD",
            _ => "other",
        };
        self.requests.get_or_create(&ResponseLabels { route, method, status: status.as_u16() }).inc();
        self.durations.get_or_create(&RouteLabels { route }).observe(took.as_secs_f64());
        self.responses.fetch_add(1, Relaxed);
        if status.is_server_error() {
            self.server_errors.fetch_add(1, Relaxed);
        }
    }

    pub fn response_totals(&self) -> ResponseTotals {
        ResponseTotals { all: self.responses.load(Relaxed), errors: self.server_errors.load(Relaxed) }
    }

    pub fn certificate_expires(&self, setting: &'static str, unix_seconds: u64) {
        self.expiries.get_or_create(&[("setting", setting)]).set(unix_seconds.cast_signed());
    }

    pub fn crl_next_update(&self, setting: &'static str, unix_seconds: u64) {
        self.revocations.get_or_create(&[("setting", setting)]).set(unix_seconds.cast_signed());
    }

    pub fn credentials_read(&self, port: &'static str, unix_seconds: u64) {
        self.credentials_read.get_or_create(&[("port", port)]).set(unix_seconds.cast_signed());
        self.credentials_refused.get_or_create(&[("port", port)]).set(0);
    }

    pub fn credentials_refused(&self, port: &'static str) {
        self.credentials_refused.get_or_create(&[("port", port)]).set(1);
    }

    pub fn frames_sent(&self, writes: u64) {
        self.frames.inc_by(writes);
    }

    /// Renders the recorded metrics and the node's current state in the `OpenMetrics` format.
    pub async fn render(&self, app: &App, read_filter: &ReadFilter) -> String {
        let mut node = Registry::with_prefix(PREFIX);
        node.register_collector(self.node_collector(app.clone(), read_filter.clone()).await);
        let mut of_etcd = Registry::default();
        let app = app.clone();
        of_etcd.register_collector(samples::collector(move |page| etcd::all(page, &app)));
        let mut text = String::with_capacity(48 * 1024);
        // `encode` ends with the `# EOF` of the exposition format.
        let collected = [node, of_etcd].iter().try_for_each(|registry| encode_registry(&mut text, registry));
        if let Err(error) = collected.and_then(|()| encode(&mut text, &self.registry)) {
            tracing::error!(%error, "failed to encode metrics");
        }
        text
    }

    /// Returns the collector of one scrape. A [`Collector`] cannot wait, so the slow values are read first.
    async fn node_collector(&self, app: App, read_filter: ReadFilter) -> Box<dyn Collector> {
        let census = contents::Census::take(&app, &self.object_counts).await;
        let disk = health::disk(&app).await;
        samples::collector(move |page| {
            let status = cluster::status(&app);
            let figures = health::figures(&app);
            node::consensus(page, &status, &figures)?;
            node::members(page, &figures)?;
            node::storage(page, &status, &figures)?;
            contents::state(page, &status, &figures, &health::state_size(&app))?;
            contents::object_counts(page, &census, &read_filter)?;
            process::machine(page, &status, &figures, disk)?;
            process::load(page, &app)?;
            process::rejections(page, &app)?;
            process::unauthenticated_ports(page, &app)?;
            process::access(page, &app)?;
            process::jwt_keys(page, &app)?;
            dns::listener(page, &app)?;
            process::backups(page, &app)
        })
    }
}
