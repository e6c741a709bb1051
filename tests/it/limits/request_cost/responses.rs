//! The largest responses of `/v1`, from stored values that JSON escapes to six times their size.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_tests::http::{HttpClient, TestResponse};
use coracle_tests::node::Node;
use futures::{StreamExt, stream};
use serde_json::{Value, json};

use super::{MIB, controls, list, measured, prepare, request, start};

/// Values of 1 MiB in a test. Escaped, they are well over [`super::BUDGET`].
const VALUES: usize = 20;
/// `page_bytes_max`, and one more escaped value.
const PAGE_BYTES: usize = 15 * MIB;

async fn get(nodes: &[Node], line: &str) -> TestResponse {
    let reply = measured(nodes, line, request(nodes[0].http(), line, "")).await;
    assert_eq!(reply.status, 200, "{line}: {:.300}", reply.text());
    reply
}

/// Checks that a response has at least `count` escaped control characters, and that it was unpacked.
pub fn assert_escaped(reply: &TestResponse, count: usize) {
    assert_eq!(reply.status, 200, "{:.300}", reply.text());
    assert!(reply.body.len() > 6 * count, "{} bytes", reply.body.len());
    assert!(!reply.body.contains(&1), "{} bytes", reply.body.len());
    assert!(reply.body.trim_ascii_end().ends_with(b"}") || reply.body.ends_with(b"]"));
}

/// Follows the cursors of a list to its end, and returns `field` of each item.
async fn pages(nodes: &[Node], line: &str, field: &str) -> Vec<Value> {
    let mut next = line.to_owned();
    let mut found = Vec::new();
    loop {
        let reply = get(nodes, &next).await;
        assert!(reply.body.len() < PAGE_BYTES, "{line}: {} bytes", reply.body.len());
        let page = reply.json();
        found.extend(page["items"].as_array().unwrap().iter().map(|item| item[field].clone()));
        let Some(cursor) = page["next_cursor"].as_str() else { return found };
        next = format!("{line}&cursor={cursor}");
    }
}

fn distinct(values: &[Value]) -> usize {
    let distinct: std::collections::BTreeSet<_> = values.iter().map(Value::to_string).collect();
    assert_eq!(distinct.len(), values.len(), "an item is on two pages");
    distinct.len()
}

async fn fill(http: &HttpClient, count: usize, line: impl Fn(usize) -> String, body: &str) {
    let line = &line;
    let body = &bytes::Bytes::from(body.to_owned());
    let one = |n| async move { drop(prepare(http, &line(n), body.clone()).await) };
    stream::iter(0..count).for_each_concurrent((MIB / body.len()).clamp(1, 32), one).await;
}

/// Puts `marker`, runs `first`, and gets `key` many times.
fn gets(first: &str, key: &str, count: usize) -> String {
    let gets = list(count, |_| json!({"op": "get", "key": key}).to_string());
    format!(r#"{{"then":[{{"op":"put","key":"marker","value":1}},{first}{gets}]}}"#)
}

/// Oversized transactions that are sent to `through` are rejected without effect.
async fn oversized_transactions(nodes: &[Node], through: &HttpClient) {
    prepare(through, "PUT /v1/kv/v", controls(MIB)).await;
    let put = format!("{},", json!({"op": "put", "key": "new", "value": "x".repeat(MIB)}));
    for body in [gets("", "v", 127), gets(&put, "new", 126)] {
        let call = request(through, "POST /v1/txn", body).header("idempotency-key", "k");
        let reply = measured(nodes, "oversized transaction", call).await;
        assert_eq!(reply.status, 413, "{:.300}", reply.text());
        assert_eq!([reply.string("limit"), reply.string("effect")], ["transaction_response_bytes", "none"]);
        through.get("/v1/kv/marker").expect(404).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_responses_have_bounded_cost() {
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    oversized_transactions(nodes, http).await;
    let call = request(http, "POST /v1/txn", gets("", "v", 31));
    assert_escaped(&measured(nodes, "the largest transaction", call).await, 31 * MIB);
    for is_replay in [false, true] {
        let call = request(http, "POST /v1/txn", gets("", "v", 2)).header("idempotency-key", "two");
        let reply = measured(nodes, "a transaction with a key", call).await;
        assert_eq!(reply.header("idempotency-replayed") == "true", is_replay);
        assert!(reply.json()["results"][2]["entry"]["value"] == controls(MIB));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_responses_through_a_follower_have_bounded_cost() {
    let mut cluster = start(2, &[]).await;
    let follower = cluster.follower().await;
    oversized_transactions(&cluster.nodes, cluster.nodes[follower].http()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_responses_have_bounded_cost() {
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    fill(http, 5, |_| "PUT /v1/kv/one".to_owned(), &controls(MIB)).await;
    assert_eq!(distinct(&pages(nodes, "GET /v1/kv/one?history=true&limit=1000", "revision").await), 5);
    fill(http, VALUES, |n| format!("PUT /v1/kv/k/{n}"), &controls(MIB)).await;
    assert!(get(nodes, "GET /v1/kv?prefix=k/&limit=1000").await.body.len() < PAGE_BYTES);

    // A small request that writes all the values again, in one revision.
    let touch = |n| json!({"request_put": {"key": STANDARD.encode(format!("k/{n}")), "ignore_value": true}});
    let touches = json!({"success": (0..VALUES).map(touch).collect::<Vec<_>>()});
    let done = prepare(http, "POST /v3/kv/txn", touches.to_string()).await.json();
    let before = done["header"]["revision"].as_str().unwrap().parse::<u64>().unwrap() - 1;
    let watch = format!("GET /v1/kv?prefix=k/&watch=true&after={before}&limit=1");
    assert_escaped(&get(nodes, &watch).await, VALUES * MIB);

    // Folder names as long as the etcd API allows, and a delimiter that almost matches everywhere.
    let delimiter = "a".repeat(30_000) + "/";
    for n in 0..10 {
        let key = STANDARD.encode(format!("long/{n}{}/", "a".repeat(MIB)));
        prepare(http, "POST /v3/kv/put", json!({"key": key}).to_string()).await;
    }
    let page = get(nodes, &format!("GET /v1/kv?prefix=long/&delimiter={delimiter}")).await.json();
    assert!(page["prefixes"].as_array().unwrap().len() < 10);
    assert!(page["next_cursor"].is_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_responses_have_bounded_cost() {
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    fill(http, 5, |_| "POST /v1/queues/q/messages".to_owned(), &controls(MIB)).await;
    assert_eq!(distinct(&pages(nodes, "GET /v1/queues/q/messages?limit=1000", "id").await), 5);
    assert!(get(nodes, "POST /v1/queues/q/receive?max=100").await.body.len() < PAGE_BYTES);
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_responses_have_bounded_cost() {
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    prepare(http, "PUT /v1/topics/t/subscriptions/s", "{}").await;
    fill(http, 5, |_| "POST /v1/topics/t/messages".to_owned(), &controls(MIB)).await;
    for line in ["GET /v1/topics/t/messages?limit=1000", "POST /v1/topics/t/subscriptions/s/receive?max=100"]
    {
        assert!(get(nodes, line).await.body.len() < PAGE_BYTES, "{line}");
    }
    let message = format!(r#"{{"value":0,"headers":{{{}}}}}"#, list(1_200, |n| format!("\"{n:x}\":\"\"")));
    let batch = format!(r#"{{"items":[{}]}}"#, list(100, |_| message.clone()));
    fill(http, 10, |_| "POST /v1/topics/headers/messages?batch=true".to_owned(), &batch).await;
    get(nodes, "GET /v1/topics/headers/messages?limit=1000").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_responses_have_bounded_cost() {
    const MEMBERS: usize = 4_000;
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    fill(http, MEMBERS, |n| format!("PUT /v1/groups/g/members/{n}?ttl=1h"), &controls(4_096)).await;
    for line in ["GET /v1/groups/g", "GET /v1/groups/g?watch=true&limit=1"] {
        assert_escaped(&get(nodes, line).await, MEMBERS * 4_096);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn service_responses_have_bounded_cost() {
    const INSTANCES: usize = 700;
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    // As many names as fit. They all become the same Prometheus label.
    let name = |n: usize| char::from_u32(0x100 + u32::try_from(n).unwrap()).unwrap();
    let meta = list(1_000, |n| format!("\"{}\":\"\"", name(n)));
    let instance = format!(r#"{{"address":"10.0.0.7","meta":{{{meta}}}}}"#);
    fill(http, INSTANCES, |n| format!("PUT /v1/services/s/instances/{n}?permanent=true"), &instance).await;
    assert_eq!(get(nodes, "GET /v1/services/s").await.json()["items"].as_array().unwrap().len(), INSTANCES);
    for line in [
        "GET /v1/services?format=prometheus",
        "GET /v1/services/s/instances?limit=1000",
        "GET /v1/services/s/pick?n=100",
    ] {
        get(nodes, line).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn election_responses_have_bounded_cost() {
    const ELECTIONS: usize = 50;
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    fill(http, ELECTIONS, |n| format!("POST /v1/elections/{n}/campaign?ttl=1h"), &controls(64 * 1024)).await;
    assert_eq!(distinct(&pages(nodes, "GET /v1/elections?limit=1000", "name").await), ELECTIONS);
    assert_escaped(&get(nodes, "GET /v1/elections/0").await, 64 * 1024);
}
