//! Handlers for operators and their tools: liveness, readiness, limits, version, metrics and the OpenAPI document.

use std::fmt::Write as _;
use std::time::Duration;

use coracle_api::{self as api, Span};
use coracle_app::access::Sight;
use coracle_app::health::Checks;
use coracle_app::session::TTL_DEFAULT;
use coracle_app::{cluster, health, openings};
use coracle_raft::node::Status;
use coracle_recipes::{queue, topic};
use coracle_store::limits;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use tokio::time::Instant;

use crate::ask::body::JSON_BYTES;
use crate::ask::call::{Call, WAIT_MAX};
use crate::ask::query::Query;
use crate::door::edge::Edge;
use crate::door::message::{Body, Response};
use crate::door::metrics::classic;
use crate::forms::list::{ITEMS_DEFAULT, ITEMS_MAX};
use crate::routes::openapi;
use crate::say::problem::Answer;
use crate::say::respond;

/// Timeout of the linearizable read that checks readiness.
const READY: Duration = Duration::from_secs(2);

pub const TEXT: &str = "text/plain; charset=utf-8";

/// The default content type of `/metrics`.
pub const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The content type of `/metrics` for clients that prefer the older text format.
const CLASSIC: &str = "text/plain; version=0.0.4; charset=utf-8";

/// `GET /v1/limits`
pub async fn limits(call: Call) -> Answer {
    call.query.done()?;
    let config = &call.edge.config;
    let Status { settings, revision, .. } = cluster::status(&call.edge);
    let quota = settings.quota_bytes;
    let mut body = api::LimitsV2::default();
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
    body.waiters_per_object_max = coracle_recipes::lock::WAITERS;
    body.waiting_requests_max = config.max_waiters as u64;
    body.instances_per_service_max = coracle_recipes::service::INSTANCES;
    body.pick_instances_max = crate::services::pick::COUNT_MAX;
    body.send_messages_max = queue::BATCH as u64;
    body.receive_messages_max = queue::RECEIVE as u64;
    body.receive_bytes_max = queue::RECEIVE_BYTES as u64;
    body.message_headers_max = queue::HEADERS as u64;
    body.publish_messages_max = topic::BATCH as u64;
    body.publish_bytes_max = topic::BATCH_BYTES as u64;
    body.messages_per_key_max = topic::PER_KEY;
    body.subscriptions_per_topic_max = topic::SUBSCRIPTIONS as u64;
    body.deliveries_in_flight_max = topic::IN_FLIGHT_MAX;
    body.generation_items_max = queue::barrier::ITEMS;
    body.generation_ids_max = queue::barrier::DECLARED as u64;
    body.parties_per_barrier_max = coracle_recipes::barrier::PARTIES;
    body.count_per_latch_max = coracle_recipes::latch::COUNT_MAX;
    body.declared_members_max = coracle_recipes::MEMBERS as u64;
    body.members_per_group_max = coracle_recipes::group::MEMBERS;
    body.slots_per_group_max = coracle_recipes::group::SLOTS;
    body.locks_together_max = coracle_recipes::lock::TOGETHER as u64;
    body.lock_delay_max = Span::from_millis_saturating(coracle_recipes::lock::DELAY_MS);
    body.semaphore_permits_max = coracle_recipes::semaphore::PERMITS;
    body.election_value_bytes_max = coracle_recipes::election::VALUE_BYTES as u64;
    body.idempotency_key_bytes_max = limits::IDEMPOTENCY_KEY_BYTES as u64;
    body.idempotency_retention = Span::from_millis_saturating(limits::IDEMPOTENCY_MS);
    body.idempotency_bytes_max = limits::idempotency_bytes(quota);
    body.streams_max = config.max_streams as u64;
    body.quota_bytes = quota;
    body.body_items_max = Some(crate::ask::json::shape::ITEMS as u64);
    body.transaction_response_bytes_max = Some(limits::TRANSACTION_RESPONSE_BYTES as u64);
    body.transaction_scan_keys_max = Some(limits::TRANSACTION_SCAN_KEYS as u64);
    body.page_bytes_max = Some(crate::forms::list::PAGE_BYTES as u64);
    Ok(respond::json(StatusCode::OK, revision, &body))
}

/// `GET /version`
pub async fn version(call: Call) -> Answer {
    // The query is ignored, because etcd v2 clients send their usual parameters.
    let (version, etcd) = (env!("CARGO_PKG_VERSION").to_owned(), Some(coracle_app::etcd::VERSION.to_owned()));
    let body = api::Version { version, api: "v1".to_owned(), etcdserver: etcd.clone(), etcdcluster: etcd };
    Ok(respond::json(StatusCode::OK, cluster::status(&call.edge).revision, &body))
}

/// `GET /livez`: succeeds if the process responds and the node has not stopped.
pub async fn livez(mut call: Call) -> Answer {
    alive(&call.edge, &mut call.query)
}

pub fn alive(edge: &Edge, query: &mut Query) -> Answer {
    report(query, health::is_alive(edge), &[])
}

/// A node stays ready with a full quota: deletes must reach it. `coracle cluster health` looks for the first two words.
const QUOTA_FULL: &str =
    "quota full: writes that add data are rejected; delete data or run `coracle cluster set --quota`";

/// `GET /readyz`: succeeds if a linearizable read works, the disk has space, and the node is not shutting down.
pub async fn readyz(mut call: Call) -> Answer {
    ready(&call.edge, &mut call.query, call.deadline).await
}

pub async fn ready(edge: &Edge, query: &mut Query, deadline: Instant) -> Answer {
    let timeout = edge.config.timing().scale(READY);
    let checks = health::is_ready(edge, deadline.min(Instant::now() + timeout)).await;
    let doors = openings::doors(edge).into_iter().filter(|door| door.is_open);
    let quota = health::is_quota_full(edge).then(|| QUOTA_FULL.to_owned());
    let warnings: Vec<_> = doors.map(|door| format!("{} open: {door}", door.name)).chain(quota).collect();
    report(query, checks, &warnings)
}

/// Renders one line per check, `[+]name ok` or `[-]name failed: why`. Returns 503 if a check fails that is not
/// excluded. Warnings start with `[!]` and do not affect the status.
pub fn report(query: &mut Query, checks: Checks, warnings: &[String]) -> Answer {
    let verbose = query.flag("verbose")?.unwrap_or(false);
    let excluded = query.texts("exclude")?.join(",");
    query.done()?;
    let excluded: Vec<_> = excluded.split(',').map(coracle_app::etcd::health_check).collect();
    let (mut text, mut failed) = (String::new(), false);
    for (name, problem) in checks {
        match problem {
            _ if excluded.contains(&name) => {
                let _ = writeln!(text, "[+]{name} excluded: ok");
            }
            None => {
                let _ = writeln!(text, "[+]{name} ok");
            }
            Some(why) => {
                failed = true;
                let _ = writeln!(text, "[-]{name} failed: {why}");
            }
        }
    }
    for warning in warnings.iter().filter(|_| verbose) {
        let _ = writeln!(text, "[!]{warning}");
    }
    let status = if failed { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    if !failed && !verbose {
        "ok\n".clone_into(&mut text);
    }
    Ok(plain(status, TEXT, text))
}

pub fn plain(status: StatusCode, content_type: &'static str, text: String) -> Response {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// `GET /metrics`
pub async fn metrics(call: Call) -> Answer {
    // The query is ignored, as by etcd: scrape configurations add parameters of their own.
    scraped(&call.edge, &call.headers, &call.pass.sight()).await
}

pub async fn scraped(edge: &Edge, headers: &HeaderMap, sight: &Sight) -> Answer {
    let text = edge.metrics.render(edge, sight).await;
    Ok(if preference(headers, "text/plain") > preference(headers, "application/openmetrics-text") {
        plain(StatusCode::OK, CLASSIC, classic(&text))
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

/// `GET /openapi.json`
pub async fn openapi(call: Call) -> Answer {
    call.query.done()?;
    let mut response = Response::new(Body::from(openapi::text()));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}
