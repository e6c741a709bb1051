//! Handlers for operators and their tools: liveness, readiness, limits, version and metrics.

use std::fmt::Write as _;
use std::time::Duration;

use axum::response::IntoResponse;
use coracle_app::auth::{ReadFilter, exposure};
use coracle_app::cluster::health::{self, HealthChecks};
use coracle_app::cluster::{self};
use coracle_app::resources::session::TTL_DEFAULT;
use coracle_raft::node::NodeStatus;
use coracle_recipes::{queue, topic};
use http::{HeaderMap, HeaderValue};
use tokio::time::Instant;

use crate::handlers::docs::{self, console, home};
use crate::handlers::prelude::*;
use crate::handlers::shared::list::{ITEMS_DEFAULT, ITEMS_MAX};
use crate::metrics::to_prometheus_text;
use crate::request::body::JSON_BYTES;
use crate::request::extract::AnyParams;
use crate::request::query::QueryString;
use crate::request::read::WAIT_MAX;
use crate::state::HttpState;

pub fn group() -> RouteGroup {
    let description = "Health checks, limits, metrics and documentation.";
    RouteGroup::new("Operations", description, &[routes, docs::routes, home::routes, console::routes])
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/limits", limits, Authenticated).summary("Get the limits that apply to clients."),
        Endpoint::get("/version", version, Public)
            .summary("Get the server and API versions.")
            .urgency(Urgency::Exempt),
        Endpoint::get("/livez", livez, Public)
            .summary("Check whether the process is alive.")
            .responds(200, Content::Text(api::TEXT))
            .responds(503, Content::Text(api::TEXT))
            .urgency(Urgency::Vital),
        Endpoint::get("/readyz", readyz, Public)
            .summary("Check whether the node is ready to serve requests.")
            .responds(200, Content::Text(api::TEXT))
            .responds(503, Content::Text(api::TEXT))
            .urgency(Urgency::Vital),
        Endpoint::get("/metrics", metrics, Permission::Metrics)
            .summary("Get metrics in the Prometheus format.")
            .responds(200, Content::Text(OPENMETRICS))
            .urgency(Urgency::Exempt),
    ]
}

/// Timeout of the linearizable read that checks readiness.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

pub const TEXT: &str = "text/plain; charset=utf-8";

/// The default content type of `/metrics`.
pub const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The content type of `/metrics` for clients that prefer the older text format.
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

async fn limits(call: Call) -> ApiResult<api::ServerLimits> {
    let config = &call.state.config;
    let NodeStatus { settings, revision, .. } = cluster::status(&call.state);
    let quota = settings.quota_bytes;

    let mut body = api::ServerLimits::default();
    body.key_bytes_max = limits::KEY_BYTES as u64;
    body.value_bytes_max = config.max_value.0;
    body.metadata_bytes_max = limits::META_BYTES as u64;
    body.body_bytes_max = JSON_BYTES as u64;
    body.transaction_operations_max = limits::OPERATIONS as u64;
    body.transaction_deletes_max = limits::TRANSACTION_KEYS as u64;
    body.list_items_default = ITEMS_DEFAULT;
    body.list_items_max = ITEMS_MAX;
    body.wait_max = WAIT_MAX;
    body.session_ttl_min = Span::from_millis_saturating(*limits::TTL_MS.start());
    body.session_ttl_default = TTL_DEFAULT;
    body.session_ttl_max = Span::from_millis_saturating(*limits::TTL_MS.end());
    body.holds_per_session_max = limits::HOLDS as u64;
    body.claims_per_hold_max = limits::CLAIMS as u64;
    body.waiters_per_object_max = coracle_recipes::lock::MAX_WAITERS;
    body.waiting_requests_max = config.max_waiters as u64;
    body.instances_per_service_max = coracle_recipes::service::MAX_INSTANCES;
    body.instance_note_bytes_max = Some(coracle_recipes::service::MAX_NOTE_BYTES as u64);
    body.pick_instances_max = crate::handlers::services::pick::COUNT_MAX;
    body.send_messages_max = queue::MAX_SEND_BATCH as u64;
    body.receive_messages_max = queue::MAX_RECEIVE_BATCH as u64;
    body.receive_bytes_max = queue::MAX_RECEIVE_BYTES as u64;
    body.message_headers_max = queue::MAX_HEADERS as u64;
    body.publish_messages_max = topic::MAX_PUBLISH_BATCH as u64;
    body.publish_bytes_max = topic::MAX_PUBLISH_BYTES as u64;
    body.messages_per_key_max = topic::MAX_PER_KEY;
    body.subscriptions_per_topic_max = topic::MAX_SUBSCRIPTIONS as u64;
    body.deliveries_in_flight_max = topic::MAX_IN_FLIGHT;
    body.generation_items_max = queue::barrier::MAX_ITEMS;
    body.generation_ids_max = queue::barrier::MAX_DECLARED_IDS as u64;
    body.parties_per_barrier_max = coracle_recipes::barrier::MAX_PARTIES;
    body.count_per_latch_max = coracle_recipes::latch::MAX_COUNT;
    body.declared_members_max = coracle_recipes::MAX_DECLARED_MEMBERS as u64;
    body.members_per_group_max = coracle_recipes::group::MAX_MEMBERS;
    body.slots_per_group_max = coracle_recipes::group::MAX_SLOTS;
    body.locks_together_max = coracle_recipes::lock::MAX_LOCKS_PER_CLAIM as u64;
    body.lock_delay_max = Span::from_millis_saturating(coracle_recipes::lock::MAX_LOCK_DELAY_MS);
    body.semaphore_permits_max = coracle_recipes::semaphore::MAX_PERMITS;
    body.election_value_bytes_max = coracle_recipes::election::MAX_VALUE_BYTES as u64;
    body.versions_per_key_max = Some(limits::KEY_VERSIONS);
    body.versioned_prefixes_max = Some(limits::VERSIONED_PREFIXES as u64);
    body.keep_deleted_max = Some(crate::handlers::versions::KEEP_DELETED_MAX);
    body.comment_bytes_max = Some(limits::COMMENT_BYTES as u64);
    body.rollback_keys_max = Some(limits::ROLLBACK_KEYS as u64);
    body.rollback_bytes_max = Some(limits::ROLLBACK_BYTES as u64);
    body.rate_tokens_max = Some(coracle_recipes::rate::MAX_TOKENS);
    body.schedule_value_bytes_max = Some(coracle_recipes::schedule::MAX_VALUE_BYTES as u64);
    body.idempotency_key_bytes_max = limits::IDEMPOTENCY_KEY_BYTES as u64;
    body.idempotency_retention = Span::from_millis_saturating(limits::IDEMPOTENCY_MS);
    body.idempotency_bytes_max = limits::idempotency_bytes(quota);
    body.streams_max = config.max_streams as u64;
    body.quota_bytes = quota;
    body.body_items_max = Some(crate::request::json::shape::ITEMS as u64);
    body.transaction_response_bytes_max = Some(limits::TRANSACTION_RESPONSE_BYTES as u64);
    body.transaction_scan_keys_max = Some(limits::TRANSACTION_SCAN_KEYS as u64);
    body.page_bytes_max = Some(crate::handlers::shared::list::PAGE_BYTES as u64);
    Ok(Reply::read(revision, &body))
}

async fn version(_: QueryParams<AnyParams>, call: Call) -> ApiResult<api::Version> {
    // The query is ignored, because etcd v2 clients send their usual parameters.
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let etcd = Some(coracle_app::etcd::VERSION.to_owned());
    let body = api::Version { version, api: "v1".to_owned(), etcdserver: etcd.clone(), etcdcluster: etcd };
    Ok(Reply::read(cluster::status(&call.state).revision, &body))
}

params! { struct CheckParams {
    /// Return one line for each check.
    verbose: bool,
    /// Comma-separated names of checks to ignore.
    exclude: Option<Excluded> = param().example("read"),
}}

/// The names of checks, separated by commas. etcd's clients repeat the parameter instead.
pub struct Excluded(String);

impl QueryField for Excluded {
    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        Ok(Some(Self(input.query.texts(param.name)?.join(","))))
    }
}

/// Succeeds if the process responds and the node has not stopped.
async fn livez(QueryParams(params): QueryParams<CheckParams>, call: Call) -> HandlerResult {
    Ok(params.report(health::liveness(&call.state), &[]))
}

/// A node stays ready with a full quota: deletes must reach it. `coracle cluster health` looks for the first two words.
const QUOTA_FULL: &str =
    "quota full: writes that add data are rejected; delete data or run `coracle cluster set --quota`";

/// A node stays ready with the keys that it has. `coracle cluster health` looks for the first two words.
const JWT_KEYS_FAILING: &str =
    "JWT keys cannot be loaded: tokens with a new key are not accepted; see the node's log";

/// Succeeds if a linearizable read works, the disk has space, and the node is not shutting down.
async fn readyz(QueryParams(params): QueryParams<CheckParams>, call: Call) -> HandlerResult {
    ready(&call.state, &params, call.deadline).await
}

pub async fn ready(state: &HttpState, params: &CheckParams, deadline: Instant) -> HandlerResult {
    let timeout = state.config.timing().scale(READY_TIMEOUT);
    let checks = health::readiness(state, deadline.min(Instant::now() + timeout)).await;
    let exposed_ports = exposure::ports(state).into_iter().filter(|port| port.is_exposed);
    let quota = health::is_quota_full(state).then(|| QUOTA_FULL.to_owned());
    // A new member knows its cluster's quota only when it has caught up.
    let shortage = health::memory_shortage(state).filter(|_| checks.contains(&("read", None)));
    let jwt_keys = state.jwt_key_status().and_then(|it| it.failure).map(|_| JWT_KEYS_FAILING.to_owned());
    let warnings: Vec<_> = exposed_ports
        .map(|port| format!("{} open: {port}", port.name))
        .chain(quota)
        .chain(shortage)
        .chain(jwt_keys)
        .collect();
    Ok(params.report(checks, &warnings))
}

impl CheckParams {
    /// Parses a request to the probe port, which has no router because it opens before the node has started.
    pub fn of_probe(mut query: QueryString) -> HandlerResult<Self> {
        let verbose = query.flag("verbose")?.unwrap_or(false);
        let exclude = Some(Excluded(query.texts("exclude")?.join(",")));
        query.finish().map(|()| Self { verbose, exclude })
    }

    /// Renders one line per check, `[+]name ok` or `[-]name failed: why`. Returns 503 if a check fails that is not
    /// excluded. Warnings start with `[!]` and do not affect the status.
    pub fn report(&self, checks: HealthChecks, warnings: &[String]) -> Response {
        let verbose = self.verbose;
        let excluded = self.exclude.as_ref().map_or("", |it| &it.0);
        let excluded: Vec<_> = excluded.split(',').map(coracle_app::etcd::health_check).collect();

        let mut text = String::new();
        let mut failed = false;
        for (name, problem) in checks {
            let _ = match problem {
                _ if excluded.contains(&name) => writeln!(text, "[+]{name} excluded: ok"),
                None => writeln!(text, "[+]{name} ok"),
                Some(why) => {
                    failed = true;
                    writeln!(text, "[-]{name} failed: {why}")
                }
            };
        }
        for warning in warnings.iter().filter(|_| verbose) {
            let _ = writeln!(text, "[!]{warning}");
        }

        let status = if failed { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
        if !failed && !verbose {
            "ok\n".clone_into(&mut text);
        }
        plain(status, TEXT, text)
    }
}

pub fn plain(status: StatusCode, content_type: &'static str, text: String) -> Response {
    (status, [(header::CONTENT_TYPE, HeaderValue::from_static(content_type))], text).into_response()
}

async fn metrics(_: QueryParams<AnyParams>, headers: HeaderMap, call: Call) -> HandlerResult {
    // The query is ignored, as by etcd: scrape configurations add parameters of their own.
    let read_filter = if call.auth.is_anonymous() {
        ReadFilter::for_anonymous(&call.state)
    } else {
        call.auth.read_filter()
    };
    metrics_response(&call.state, &headers, &read_filter).await
}

pub async fn metrics_response(
    state: &HttpState,
    headers: &HeaderMap,
    read_filter: &ReadFilter,
) -> HandlerResult {
    let text = state.metrics.render(state, read_filter).await;
    Ok(if preference(headers, "text/plain") > preference(headers, "application/openmetrics-text") {
        plain(StatusCode::OK, PROMETHEUS_TEXT, to_prometheus_text(&text))
    } else {
        plain(StatusCode::OK, OPENMETRICS, text)
    })
}

/// The weight that `Accept` gives a media type (RFC 9110 12.5.1), and the specificity of the range that it comes from.
/// `None` if the type is not acceptable.
fn preference(headers: &HeaderMap, media_type: &str) -> Option<(f32, usize)> {
    let ranges = ["*/*", &format!("{}/*", media_type.split('/').next()?), media_type];
    let lines = headers.get_all(header::ACCEPT).iter().filter_map(|line| line.to_str().ok());
    let matches = lines.flat_map(|line| line.split(',')).filter_map(|element| {
        let mut parts = element.split(';').map(str::trim);
        let range = parts.next()?;
        let specificity = ranges.iter().position(|known| known.eq_ignore_ascii_case(range))?;
        let weight = parts.find_map(|part| part.strip_prefix(['q', 'Q'])?.strip_prefix('=')?.parse().ok());
        Some((weight.unwrap_or(1.0_f32), specificity))
    });
    matches.max_by(|a, b| a.1.cmp(&b.1).then(a.0.total_cmp(&b.0))).filter(|(weight, _)| *weight > 0.0)
}
