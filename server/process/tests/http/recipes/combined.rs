//! Tests that each of several combined sends behaves like a request of its own.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};

use crate::auth::start_with_auth;
use crate::support::client::Client;
use crate::support::server::{TestServer, start};

fn send(query: &str, headers: &[(&str, &str)], body: &str) -> Value {
    let headers: serde_json::Map<_, _> =
        headers.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    json!({ "query": query, "headers": headers, "base64": BASE64.encode(body) })
}

async fn combine(server: &TestServer, object: &str, sends: &[Value]) -> Vec<Value> {
    let body = json!({ "sends": sends }).to_string();
    let response = server.expect(200, "POST", &format!("/v1/{object}/combined"), body).await.json();
    response["results"].as_array().unwrap().clone()
}

/// Returns the error code of each result, or else its status.
fn outcomes(results: &[Value]) -> Vec<String> {
    let outcome =
        |it: &Value| it["body"]["code"].as_str().map_or_else(|| it["status"].to_string(), Into::into);
    results.iter().map(outcome).collect()
}

#[tokio::test]
async fn a_rejected_send_spares_the_others() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/queues/q", r#"{"max_length":3}"#).await;
    let sends = [
        send("", &[], "a"),
        send("priority=5", &[], "rejected"),
        send("dedup_id=x", &[], "b"),
        send("dedup_id=x", &[], "duplicate"),
        send("", &[("If-Held", "locks/l; token=1")], "rejected"),
        send("group=g", &[], "c"),
        send("", &[], "rejected"),
    ];

    let results = combine(&server, "queues/q", &sends).await;
    assert_eq!(
        outcomes(&results),
        ["201", "queue_kind_mismatch", "201", "200", "fence_stale", "201", "queue_full"]
    );

    let list = server.expect(200, "GET", "/v1/queues/q/messages", "").await.json();
    let values: Vec<_> = list["items"].as_array().unwrap().iter().map(|it| &it["value"]).collect();
    assert_eq!(values, ["a", "b", "c"]);
}

#[tokio::test]
async fn sends_share_a_revision_unless_one_is_rejected_or_repeated() {
    let server = start(|_| {}).await;
    let keyed =
        |query: &str, key: usize| send(query, &[("Idempotency-Key", &key.to_string())], &key.to_string());
    let revisions = |results: &[Value]| -> BTreeSet<_> {
        results
            .iter()
            .filter_map(|it| it["body"]["revision"].as_u64().filter(|_| it["status"] == 201))
            .collect()
    };

    let sends: Vec<_> = (0..100).map(|key| keyed("", key)).collect();
    let first = combine(&server, "queues/q", &sends).await;
    assert_eq!(outcomes(&first), ["201"; 100]);
    assert_eq!(revisions(&first).len(), 1);

    let repeated = combine(&server, "queues/q", &[keyed("", 100), keyed("", 7), keyed("", 100)]).await;
    assert_eq!(repeated[1], first[7]);
    assert_eq!(repeated[2], repeated[0]);

    let rejected =
        combine(&server, "queues/q", &[keyed("", 101), keyed("priority=5", 102), keyed("", 103)]).await;
    assert_eq!(outcomes(&rejected), ["201", "queue_kind_mismatch", "201"]);
    assert_eq!(server.expect(200, "GET", "/v1/queues/q", "").await.json()["length"], 103);

    let published = combine(&server, "topics/t", &[keyed("", 104), keyed("key=k", 105)]).await;
    assert_eq!([&published[0]["body"]["seq"], &published[1]["body"]["seq"]], [1, 2]);
    assert_eq!(revisions(&published).len(), 1);
}

#[tokio::test]
async fn a_send_with_a_key_keeps_its_guard_its_trace_and_its_position() {
    let server = start(|_| {}).await;
    let trace = format!("00-{}-{}-01", "1".repeat(32), "1".repeat(16));
    let sends = [
        send("", &[("Idempotency-Key", "a")], "first"),
        send("", &[("Idempotency-Key", "b"), ("If-Held", "locks/l; token=1")], "x"),
        send("", &[("Idempotency-Key", "c"), ("traceparent", &trace)], "traced"),
        send("", &[("Idempotency-Key", "d")], "last"),
    ];
    assert_eq!(outcomes(&combine(&server, "queues/q", &sends).await), ["201", "fence_stale", "201", "201"]);

    let list = server.expect(200, "GET", "/v1/queues/q/messages", "").await.json();
    let items = list["items"].as_array().unwrap().iter();
    let stored: Vec<_> =
        items.map(|it| (it["value"].as_str().unwrap(), it["traceparent"].as_str())).collect();
    assert_eq!(stored, [("first", None), ("traced", Some(&*trace)), ("last", None)]);
}

#[tokio::test]
async fn a_send_can_be_repeated_in_either_form() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;

    for (object, query) in [("queues/a%2Fb", "group=x%20y&delay=1s"), ("topics/t", "key=k"), ("topics/t", "")]
    {
        let path = format!("/v1/{object}/messages?{query}");
        let keys = [format!("{path} first"), format!("{path} second")];
        let [first, second] = keys.each_ref().map(|key| {
            [("Idempotency-Key", &**key), ("Content-Type", "application/json "), ("Coracle-Meta-Who", "é")]
        });

        let alone = client.call("POST", &path, &first, b"{}").await.json();
        let results =
            combine(&server, object, &[send(query, &first, "{}"), send(query, &second, "{}")]).await;
        assert_eq!(results[0]["body"], alone);

        let repeat = client.call("POST", &path, &second, b"{}").await;
        assert_eq!(repeat.header("idempotency-replayed"), Some("true"), "{}", repeat.text());
        assert_eq!(results[1]["body"], repeat.json());
    }
}

#[tokio::test]
async fn each_send_has_its_own_trace() {
    let server = start(|_| {}).await;
    let traces = ["1", "2"].map(|digit| format!("00-{}-{}-01", digit.repeat(32), digit.repeat(16)));
    let send_in = |trace: &String| send("", &[("traceparent", trace)], "x");
    combine(&server, "queues/q", &[send_in(&traces[0]), send("", &[], "x"), send_in(&traces[1])]).await;

    let history = server.expect(200, "GET", "/v1/history?family=queues", "").await.text();
    for trace in traces {
        assert!(history.contains(&trace), "{history}");
    }
}

#[tokio::test]
async fn a_malformed_send_fails_alone_and_stores_nothing() {
    let server = start(|config| config.max_value = "1KiB".parse().unwrap()).await;
    let cases = [
        (send("wait=1s", &[], "x"), "invalid_argument"),
        (send("%77ait=1s", &[], "x"), "invalid_argument"),
        (send("hold=true", &[], "x"), "invalid_argument"),
        (send("batch=true", &[], r#"{"items":[{"value":"x"}]}"#), "invalid_argument"),
        (send("", &[("Prefer", "wait=1")], "x"), "invalid_argument"),
        (send("group=a#b", &[], "x"), "invalid_argument"),
        (send("group=a b", &[], "x"), "invalid_argument"),
        (send("grop=a", &[], "x"), "unknown_parameter"),
        (send("", &[("a b", "c")], "x"), "invalid_argument"),
        (send("", &[("a", "b\nc")], "x"), "invalid_argument"),
        (send("", &[], &"x".repeat(1025)), "too_large"),
        (json!({ "base64": "not base64" }), "invalid_argument"),
    ];
    let (sends, codes): (Vec<_>, Vec<_>) = cases.into_iter().unzip();

    let before = server.state().0;
    assert_eq!(outcomes(&combine(&server, "queues/q", &sends).await), codes);
    assert_eq!(server.state().0, before);
}

#[tokio::test]
async fn the_number_of_sends_is_limited() {
    let server = start(|_| {}).await;
    for (count, status) in [(0, 400), (100, 200), (101, 413)] {
        let body = json!({ "sends": vec![send("", &[], "x"); count] }).to_string();
        server.expect(status, "POST", "/v1/topics/t/combined", body).await;
    }
    assert_eq!(server.expect(200, "GET", "/v1/topics/t", "").await.json()["last_seq"], 100);
}

#[tokio::test]
async fn sends_have_the_permissions_and_limits_of_their_request() {
    let (_server, admin) = start_with_auth().await;
    let role = json!({ "allow": ["write queues/q"], "write_rate": "1KiB" });
    admin.expect_ok("PUT /v1/auth/roles/team", &role.to_string()).await;
    let team = admin.token("team", json!({ "roles": ["team"] })).await;

    let fenced = send("", &[("If-Held", "locks/other; token=1")], "x");
    let body = json!({ "sends": [fenced] }).to_string();
    team.expect_error("permission_denied", "POST /v1/queues/other/combined", &body).await;
    let response = team.expect_ok("POST /v1/queues/q/combined", &body).await;
    assert_eq!(outcomes(response["results"].as_array().unwrap()), ["permission_denied"]);

    let sends = ["a", "b"].map(|key| send("", &[("Idempotency-Key", key)], &"x".repeat(16 << 10)));
    let response = team.expect_ok("POST /v1/queues/q/combined", &json!({ "sends": sends }).to_string()).await;
    let results = response["results"].as_array().unwrap();
    assert_eq!(outcomes(results), ["201", "rate_limited"]);
    assert!(results[1]["retry_after"].as_u64() >= Some(1), "{response}");
}
