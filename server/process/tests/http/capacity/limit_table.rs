//! Tests each limit of `GET /v1/limits` at its value and one beyond it. The table is compared with the published
//! list, so a limit fails the test unless it is checked here or names the test that checks it.

mod scenarios;

use std::collections::BTreeSet;
use std::path::Path;

use coracle_api::Span;
use futures::future::LocalBoxFuture;
use serde_json::Value;

use self::scenarios::{
    a_full_store, a_generation, a_large_receive, a_page, a_session, deliveries, of_one_session, streams,
    subscriptions, waits,
};
use crate::support::client::{Client, RawResponse, request};
use crate::support::server::{TestServer, start};

/// How a limit is tested.
enum LimitCheck {
    /// An upper bound. The request is accepted at the limit, and rejected with this code one beyond it.
    Max(fn(u64) -> LimitRequest, &'static str),
    /// A lower bound, tested in the same way.
    Min(fn(u64) -> LimitRequest, &'static str),
    /// A dedicated scenario.
    Scenario(for<'a> fn(&'a TestServer, &'a mut Client, u64) -> LocalBoxFuture<'a, ()>),
    /// A scenario that needs thousands of objects, and runs in the slow tier.
    LongScenario(for<'a> fn(&'a TestServer, &'a mut Client, u64) -> LocalBoxFuture<'a, ()>),
    /// Another test, because this one would need hours or tens of thousands of sessions: a file, and text in it.
    Elsewhere(&'static str, &'static str),
}

use LimitCheck::{Elsewhere, LongScenario, Max, Min, Scenario};

/// A request that probes a limit.
struct LimitRequest {
    method: &'static str,
    path: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

fn ask(method: &'static str, path: impl Into<String>, body: impl Into<Vec<u8>>) -> LimitRequest {
    LimitRequest { method, path: path.into(), headers: Vec::new(), body: body.into() }
}

fn put(path: impl Into<String>, body: impl Into<Vec<u8>>) -> LimitRequest {
    ask("PUT", path, body)
}

fn post(path: impl Into<String>, body: impl Into<Vec<u8>>) -> LimitRequest {
    ask("POST", path, body)
}

fn text(n: u64) -> String {
    "x".repeat(usize::try_from(n).unwrap())
}

/// Returns `n` comma-separated items.
fn list(n: u64, item: impl Fn(u64) -> String) -> String {
    (0..n).map(item).collect::<Vec<_>>().join(",")
}

fn barrier(what: &str) -> String {
    format!(r#"{{"kind":"barrier","barrier":{{{what}}}}}"#)
}

const ROWS: &[(&str, LimitCheck)] = &[
    ("key_bytes_max", Max(|n| put(format!("/v1/kv/{}", text(n)), "x"), "invalid_argument")),
    ("value_bytes_max", Max(|n| put("/v1/kv/value", text(n)), "too_large")),
    (
        "metadata_bytes_max",
        Max(|n| post("/v1/sessions", format!(r#"{{"meta":{{"m":"{}"}}}}"#, text(n - 8))), "too_large"),
    ),
    (
        "body_bytes_max",
        Max(|n| post("/v1/txn", format!("{{}}{}", text(n - 2).replace('x', " "))), "too_large"),
    ),
    (
        "transaction_operations_max",
        Max(
            |n| {
                post(
                    "/v1/txn",
                    format!(r#"{{"then":[{}]}}"#, list(n, |i| format!(r#"{{"op":"get","key":"{i}"}}"#))),
                )
            },
            "too_many_ops",
        ),
    ),
    (
        "versions_per_key_max",
        Max(|n| put(format!("/v1/versions/policies?prefix=v/&keep={n}"), ""), "invalid_argument"),
    ),
    (
        "keep_deleted_max",
        Max(|n| put(format!("/v1/versions/policies?prefix=v/&keep_deleted={n}ms"), ""), "invalid_argument"),
    ),
    (
        "comment_bytes_max",
        Max(|n| put(format!("/v1/kv/commented?comment={}", text(n)), "x"), "invalid_argument"),
    ),
    (
        "versioned_prefixes_max",
        Elsewhere("core/store/tests/store/versions.rs", "fn limits_reject_the_whole_command"),
    ),
    (
        "rollback_keys_max",
        Elsewhere("core/store/tests/store/versions.rs", "fn limits_reject_the_whole_command"),
    ),
    (
        "rollback_bytes_max",
        Elsewhere("core/store/tests/store/versions.rs", "fn limits_reject_the_whole_command"),
    ),
    ("list_items_default", Scenario(|_, client, most| Box::pin(a_page(client, most)))),
    ("list_items_max", Max(|n| ask("GET", format!("/v1/kv?prefix=&limit={n}"), ""), "invalid_argument")),
    ("wait_max", Max(|n| ask("GET", format!("/v1/kv/there?wait={n}ms&after=0"), ""), "invalid_argument")),
    ("session_ttl_min", Min(|n| post("/v1/sessions", format!(r#"{{"ttl":"{n}ms"}}"#)), "invalid_argument")),
    ("session_ttl_default", Scenario(|_, client, ttl| Box::pin(a_session(client, ttl)))),
    ("session_ttl_max", Max(|n| post("/v1/sessions", format!(r#"{{"ttl":"{n}ms"}}"#)), "invalid_argument")),
    (
        "holds_per_session_max",
        LongScenario(|_, client, most| {
            Box::pin(of_one_session(client, most, "holds_per_session_max", "kv/hold/N?"))
        }),
    ),
    (
        "claims_per_hold_max",
        Scenario(|_, client, most| {
            Box::pin(of_one_session(client, most, "claims_per_hold_max", "groups/one/members/a?claim=N&"))
        }),
    ),
    (
        "waiters_per_object_max",
        Elsewhere(
            "recipes/tests/recipes/lock/edge_cases.rs",
            "fn full_wait_queue_advances_without_touching_later_waiters",
        ),
    ),
    ("waiting_requests_max", Scenario(|server, client, most| Box::pin(waits(server, client, most)))),
    (
        "instances_per_service_max",
        Elsewhere("recipes/tests/recipes/service/edge_cases.rs", "fn a_service_is_full_at_its_limit"),
    ),
    (
        "instance_note_bytes_max",
        Max(
            |n| put("/v1/services/noted/instances/a", format!(r#"{{"address":"h","note":"{}"}}"#, text(n))),
            "too_large",
        ),
    ),
    (
        "pick_instances_max",
        Max(|n| ask("GET", format!("/v1/services/web/pick?n={n}"), ""), "invalid_argument"),
    ),
    (
        "send_messages_max",
        Max(
            |n| {
                let items = list(n, |_| r#"{"value":"x"}"#.to_owned());
                post("/v1/queues/many/messages?batch=true", format!(r#"{{"items":[{items}]}}"#))
            },
            "too_large",
        ),
    ),
    (
        "receive_messages_max",
        Max(|n| post(format!("/v1/queues/empty/receive?max={n}"), ""), "invalid_argument"),
    ),
    ("receive_bytes_max", Scenario(|_, client, most| Box::pin(a_large_receive(client, most)))),
    (
        "message_headers_max",
        Max(
            |n| {
                let headers = (0..n).map(|i| (format!("Coracle-Meta-N{i}"), "x".to_owned())).collect();
                LimitRequest { headers, ..post("/v1/queues/headed/messages", "x") }
            },
            "too_large",
        ),
    ),
    (
        "publish_messages_max",
        Max(
            |n| {
                let items = list(n, |_| r#"{"value":"x"}"#.to_owned());
                post("/v1/topics/many/messages?batch=true", format!(r#"{{"items":[{items}]}}"#))
            },
            "too_large",
        ),
    ),
    (
        "publish_bytes_max",
        Max(
            |n| {
                let body = format!(r#"{{"items":[{{"value":"{}"}},{{"value":"x"}}]}}"#, text(n - 1));
                post("/v1/topics/large/messages?batch=true", body)
            },
            "too_large",
        ),
    ),
    (
        "messages_per_key_max",
        Max(|n| put("/v1/topics/table", format!(r#"{{"max_per_key":{n}}}"#)), "invalid_argument"),
    ),
    ("subscriptions_per_topic_max", LongScenario(|_, client, most| Box::pin(subscriptions(client, most)))),
    ("deliveries_in_flight_max", LongScenario(|_, client, most| Box::pin(deliveries(client, most)))),
    ("generation_items_max", LongScenario(|_, client, most| Box::pin(a_generation(client, most)))),
    (
        "generation_ids_max",
        Max(
            |n| {
                let ids = list(n, |i| format!("\"i{i}\""));
                put("/v1/queues/ids", barrier(&format!(r#""contains":[{ids}]"#)))
            },
            "invalid_argument",
        ),
    ),
    (
        "parties_per_barrier_max",
        Max(
            |n| put("/v1/barriers/step", format!(r#"{{"kind":"cyclic","parties":{n}}}"#)),
            "invalid_argument",
        ),
    ),
    (
        "count_per_latch_max",
        Max(|n| put("/v1/latches/all", format!(r#"{{"count":{n}}}"#)), "invalid_argument"),
    ),
    ("rate_tokens_max", Max(|n| post(format!("/v1/rates/r/take?rate={n}/1h"), ""), "invalid_argument")),
    (
        "schedule_value_bytes_max",
        Max(
            |n| {
                put("/v1/schedules/s", format!(r#"{{"cron":"@yearly","message":{{"value":"{}"}}}}"#, text(n)))
            },
            "too_large",
        ),
    ),
    (
        "declared_members_max",
        Max(
            |n| put("/v1/latches/named", format!(r#"{{"members":[{}]}}"#, list(n, |i| format!("\"m{i}\"")))),
            "invalid_argument",
        ),
    ),
    (
        "members_per_group_max",
        Elsewhere(
            "recipes/tests/recipes/group/properties.rs",
            "fn group_is_limited_in_size_and_its_members_can_expire_together",
        ),
    ),
    (
        "slots_per_group_max",
        Max(|n| ask("GET", format!("/v1/groups/crew?slots={n}"), ""), "invalid_argument"),
    ),
    (
        "locks_together_max",
        Max(
            |n| {
                let items = list(n, |i| format!(r#"{{"name":"l{n}.{i}"}}"#));
                post("/v1/locks?ttl=1m", format!(r#"{{"items":[{items}]}}"#))
            },
            "invalid_argument",
        ),
    ),
    (
        "lock_delay_max",
        Max(|n| put("/v1/locks/slow", format!(r#"{{"lock_delay":"{n}ms"}}"#)), "invalid_argument"),
    ),
    (
        "semaphore_permits_max",
        Max(|n| put("/v1/semaphores/pool", format!(r#"{{"limit":{n}}}"#)), "invalid_argument"),
    ),
    ("election_value_bytes_max", Max(|n| post("/v1/elections/cron/campaign?ttl=1m", text(n)), "too_large")),
    (
        "idempotency_key_bytes_max",
        Max(
            |n| LimitRequest {
                headers: vec![("Idempotency-Key".to_owned(), text(n))],
                ..put("/v1/kv/once", "x")
            },
            "invalid_argument",
        ),
    ),
    (
        "idempotency_retention",
        Elsewhere(
            "core/store/tests/store/replies.rs",
            "fn idempotency_key_is_replayed_for_an_hour_and_then_rejected_or_treated_as_new",
        ),
    ),
    (
        "idempotency_bytes_max",
        Elsewhere(
            "core/store/tests/store/replies.rs",
            "fn full_cache_evicts_the_oldest_replies_and_rejects_their_retries",
        ),
    ),
    (
        "transaction_deletes_max",
        Elsewhere("core/store/tests/store/traps.rs", "fn transaction_above_the_delete_limit_deletes_nothing"),
    ),
    (
        "body_items_max",
        Elsewhere(
            "tests/it/limits/request_cost/input.rs",
            "fn json_body_with_every_list_and_map_filled_has_bounded_cost",
        ),
    ),
    ("page_bytes_max", Elsewhere("tests/it/limits/request_cost/responses.rs", "fn pages")),
    ("transaction_response_bytes_max", Elsewhere("core/store/tests/store/cost.rs", "returns_up_to_its")),
    ("transaction_scan_keys_max", Elsewhere("core/store/tests/store/cost.rs", "scans_up_to_its")),
    ("streams_max", Scenario(|server, _, most| Box::pin(streams(server, most)))),
    ("quota_bytes", Scenario(|_, _, _| Box::pin(a_full_store()))),
];

/// Lowers the limits for which a test would otherwise have to open very many things.
async fn start_server() -> TestServer {
    start(|config| {
        config.max_streams = 3;
        config.max_waiters = 3;
    })
    .await
}

#[test]
fn every_published_limit_is_tested() {
    let document = crate::openapi::committed();
    let properties = document["components"]["schemas"]["Limits"]["properties"].as_object().unwrap();
    let published: BTreeSet<&str> = properties.keys().map(String::as_str).collect();
    let documented: BTreeSet<&str> = ROWS.iter().map(|(name, _)| *name).collect();
    assert_eq!(documented, published, "the rows beside the limits of the document");
    assert_eq!(documented.len(), ROWS.len(), "each has one row");
    for (name, row) in ROWS {
        if let Elsewhere(file, words) = row {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
            let text =
                std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{name}: {file}: {error}"));
            assert!(text.contains(words), "{name}: {file} has no {words:?}");
        }
    }
}

#[tokio::test]
async fn every_limit_is_enforced_exactly() {
    check_limits(|check| !matches!(check, LongScenario(_))).await;
}

#[tokio::test]
#[ignore = "slow tier: creates tens of thousands of objects"]
async fn large_limits_are_enforced_exactly() {
    check_limits(|check| matches!(check, LongScenario(_))).await;
}

async fn check_limits(is_selected: fn(&LimitCheck) -> bool) {
    let server = start_server().await;
    let mut client = Client::connect(server.address).await;
    let limits = client.get("/v1/limits").await.json();
    for LimitRequest { method, path, body, .. } in [
        put("/v1/kv/there", "x"),
        put("/v1/services/web/instances/a?permanent=true", r#"{"address":"10.0.0.7","port":80}"#),
        put("/v1/groups/crew/members/w1?ttl=1h", "x"),
    ] {
        assert!(client.call(method, &path, &[], &body).await.status < 300, "{path}");
    }
    for (name, documented) in ROWS.iter().filter(|(_, check)| is_selected(check)) {
        let limit = number(name, &limits[name]);
        let (made, refused, code) = match documented {
            Max(made, code) => (made, limit + 1, code),
            Min(made, code) => (made, limit - 1, code),
            Scenario(story) | LongScenario(story) => {
                story(&server, &mut client, limit).await;
                continue;
            }
            Elsewhere(..) => continue,
        };
        let good = sent(&mut client, &made(limit)).await;
        assert!((200..300).contains(&good.status), "{name} at {limit}: {}", good.text());
        let bad = sent(&mut client, &made(refused)).await;
        assert_eq!(bad.code(), *code, "{name} at {refused}: {}", bad.text());
        assert_eq!(bad.json()["effect"], "none", "{name}");
        if *code == "too_large" {
            names_the_limit(&bad, name);
        }
    }
}

/// Checks that a `too_large` error names the limit as the published list does.
fn names_the_limit(error_response: &RawResponse, name: &str) {
    let problem = error_response.json();
    assert_eq!(
        problem["limit"].as_str().map(|limit| format!("{limit}_max")).as_deref(),
        Some(name),
        "{problem}"
    );
}

/// Returns a limit as a number. Durations are in milliseconds.
fn number(name: &str, limit: &Value) -> u64 {
    match limit {
        Value::Number(number) => number.as_u64().unwrap(),
        Value::String(span) => span.parse::<Span>().unwrap().as_millis(),
        other => panic!("{name}: {other}"),
    }
}

async fn sent(
    client: &mut Client,
    LimitRequest { method, path, headers, body }: &LimitRequest,
) -> RawResponse {
    let headers: Vec<(&str, &str)> = headers.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
    client.call(method, path, &headers, body).await
}

/// Pipelines many requests on one connection and returns their responses in order.
async fn all(client: &mut Client, requests: impl Iterator<Item = LimitRequest>) -> Vec<RawResponse> {
    let mut count = 0;
    for LimitRequest { method, path, body, .. } in requests {
        client.send(&request(method, &path, &[], &body)).await;
        count += 1;
    }
    let mut answers = Vec::with_capacity(count);
    for _ in 0..count {
        answers.push(client.response(false).await);
    }
    answers
}
