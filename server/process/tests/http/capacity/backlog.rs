//! Tests of what still works when messages or other data fill the quota.

use serde_json::{Value, json};

use crate::support::client::Client;
use crate::support::server::{TestServer, start};

const QUOTA: u64 = 100_000;
const RESERVE: u64 = 1 << 20;
const MESSAGE_BYTES: usize = 2_000;

/// Starts a server, and fills its quota through `path`. Returns the number of messages.
async fn start_full(path: &str) -> (TestServer, usize) {
    let server = start(|_| {}).await;
    set_quota(&server, QUOTA).await;
    let count = fill(&server, "POST", |_| path.to_owned(), MESSAGE_BYTES).await;
    server.expect(201, "PUT", "/v1/kv/ballast", vec![b'x'; 5 * MESSAGE_BYTES]).await;
    (server, count)
}

async fn set_quota(server: &TestServer, bytes: u64) {
    server.expect(200, "POST", "/v1/settings", json!({ "quota_bytes": bytes }).to_string()).await;
}

/// Repeats a request until the quota rejects it, and returns how often it succeeded.
async fn fill(server: &TestServer, method: &str, path: impl Fn(usize) -> String, bytes: usize) -> usize {
    let mut client = Client::connect(server.address).await;
    for n in 0..200 {
        let response = client.call(method, &path(n), &[], &vec![b'x'; bytes]).await;
        if response.status >= 300 {
            assert_eq!(response.code(), "quota_exceeded", "{}", response.text());
            return n;
        }
    }
    panic!("the quota does not limit {}", path(0));
}

fn used(server: &TestServer) -> u64 {
    server.node().read(coracle_store::Store::live_bytes)
}

async fn receive(server: &TestServer) -> Value {
    server.expect(200, "POST", "/v1/queues/jobs/receive", "").await.json()["items"][0]["receipt"].clone()
}

#[tokio::test]
async fn a_backlog_stops_only_itself_and_its_rejection_names_it() {
    for (path, named) in [
        ("/v1/queues/jobs/messages", "queue=jobs queue_bytes="),
        ("/v1/topics/jobs/messages", "topic=jobs topic_bytes="),
    ] {
        let (server, _) = start_full(path).await;
        server.expect(201, "POST", "/v1/queues/other/messages", "a").await;
        server.expect(201, "POST", "/v1/topics/other/messages", "a").await;

        let rejection = server.expect(507, "POST", path, "a").await.text();
        assert!(rejection.contains(named), "{rejection}");
    }
}

#[tokio::test]
async fn the_rejection_of_another_producer_names_the_large_queue() {
    let (server, _) = start_full("/v1/queues/jobs/messages").await;
    for path in ["/v1/topics/events/messages", "/v1/queues/empty/messages"] {
        let rejection = server.expect(507, "POST", path, vec![b'x'; 600_000]).await.text();
        assert!(rejection.contains("queue=jobs queue_bytes="), "{rejection}");
    }

    let sends = ["jobs", "other"].map(|queue| json!({ "op": "send", "queue": queue, "value": "a" }));
    let rejection = server.expect(507, "POST", "/v1/txn", json!({ "then": sends }).to_string()).await.text();
    assert!(rejection.contains("queue=jobs queue_bytes="), "{rejection}");
}

#[tokio::test]
async fn coordination_and_remedies_work_and_the_summary_names_the_backlog() {
    for (object, limit) in
        [("/v1/queues/jobs", r#"{"max_length":500}"#), ("/v1/topics/jobs", r#"{"max_messages":500}"#)]
    {
        let (server, _) = start_full(&format!("{object}/messages")).await;
        let mut client = Client::connect(server.address).await;
        for (method, path, body) in [
            ("POST", "/v1/locks/a/acquire?ttl=1h", ""),
            ("POST", "/v1/semaphores/a/acquire?ttl=1h&limit=2", ""),
            ("POST", "/v1/elections/a/campaign?ttl=1h", "me"),
            ("PUT", "/v1/services/a/instances/a?ttl=1h", r#"{"address":"10.0.0.7","port":80}"#),
            ("PUT", "/v1/groups/a/members/a?ttl=1h", "me"),
            ("PUT", "/v1/barriers/a", r#"{"kind":"cyclic","parties":2}"#),
            ("PUT", "/v1/latches/a", r#"{"members":["a"]}"#),
            ("POST", "/v1/counters/a/add", ""),
            ("POST", "/v1/rates/a/take?rate=1/1h", ""),
            ("PUT", "/v1/schedules/a", r#"{"cron":"0 0 29 2 *"}"#),
            ("POST", "/v1/schedules/a/trigger", ""),
            ("PUT", "/v1/topics/jobs/subscriptions/a", r#"{"from":"first"}"#),
            ("POST", "/v3/lease/grant", r#"{"ID":7,"TTL":3600}"#),
            ("POST", "/v3/kv/put", r#"{"key":"YQ==","lease":7}"#),
            ("PUT", object, limit),
        ] {
            let response = client.call(method, path, &[], body.as_bytes()).await;
            assert!(response.status < 300, "{method} {path}: {}", response.text());
        }
        let index = client.put("/v2/keys/a?value=1", b"").await.json()["node"]["modifiedIndex"].take();
        client.put("/v2/keys/a?value=2", b"").await;
        assert_eq!(
            client.get(&format!("/v2/keys/a?wait=true&waitIndex={index}")).await.json()["node"]["value"],
            "1"
        );
        assert_eq!(client.post(&format!("{object}/messages"), b"").await.code(), "quota_exceeded");
        assert!(!server.expect(200, "POST", "/v3/maintenance/alarm", "{}").await.text().contains("NOSPACE"));
        set_quota(&server, 3 * QUOTA / 2).await;
        let items = client.get("/v1/summary").await.json()["attention"].take();
        let is_named = |it: &Value| it["kind"] == "fills_quota" && it["name"] == "jobs";
        assert!(items.as_array().unwrap().iter().any(is_named), "{items}");
    }
}

#[tokio::test]
async fn workers_that_commit_results_drain_a_full_queue_and_its_dead_letters() {
    let (server, count) = start_full("/v1/queues/jobs/messages").await;
    let nack =
        format!("/v1/queues/jobs/nack?fatal=true&receipt={}", receive(&server).await.as_str().unwrap());
    server.expect(200, "POST", &nack, "").await;
    server.expect(200, "POST", "/v1/queues/jobs/redrive", "").await;
    for n in 0..count {
        let ack = json!({ "op": "ack", "queue": "jobs", "receipt": receive(&server).await });
        let put = json!({ "op": "put", "key": format!("done/{n}"), "value": "yes" });
        let then = match n % 3 {
            0 => [json!({ "op": "send", "queue": "next", "value": "x".repeat(2 * MESSAGE_BYTES) }), ack],
            1 => [put, ack],
            _ => [ack, put],
        };
        server.expect(200, "POST", "/v1/txn", json!({ "then": then }).to_string()).await;
    }
    assert!(receive(&server).await.is_null());
}

#[tokio::test]
async fn a_transaction_that_does_not_grow_succeeds_when_keys_fill_the_quota() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/kv/ballast", vec![b'x'; 200_000]).await;
    server.expect(201, "PUT", "/v1/kv/a", "1").await;
    set_quota(&server, QUOTA).await;
    for (status, value) in [(507, "12"), (200, "1")] {
        let then = json!([{ "op": "put", "key": "b", "value": value }, { "op": "delete", "key": "a" }]);
        server.expect(status, "POST", "/v1/txn", json!({ "then": then }).to_string()).await;
    }
    let rename = r#"{"success":[{"request_put":{"key":"Yw=="}},{"request_delete_range":{"key":"Yg=="}}]}"#;
    server.expect(200, "POST", "/v3/kv/txn", rename).await;
}

#[tokio::test]
async fn the_reserve_is_bounded_and_independent_of_how_far_the_backlog_exceeds_the_quota() {
    let server = start(|_| {}).await;
    for _ in 0..4 {
        server.expect(201, "POST", "/v1/queues/jobs/messages", vec![b'x'; 1_000_000]).await;
    }
    set_quota(&server, 2 * RESERVE).await;
    let before = used(&server);
    server.expect(507, "PUT", "/v1/kv/large", vec![b'x'; 70_000]).await;
    for _ in 0..2 {
        server.expect(200, "DELETE", "/v1/kv?prefix=k", "").await;
        assert_eq!(fill(&server, "PUT", |n| format!("/v1/kv/k{n}"), 50_000).await, 10);
    }
    let schedule = json!({ "cron": "0 0 29 2 *", "message": { "value": "x".repeat(50_000) } });
    server.expect(201, "PUT", "/v1/schedules/a", schedule.to_string()).await;
    for _ in 0..10 {
        let response = Client::connect(server.address).await.post("/v1/schedules/a/trigger", b"").await;
        assert!(response.status < 300, "{}", response.text());
        server.expect(200, "POST", "/v1/queues/a.runs/purge", "").await;
    }
    assert!(fill(&server, "POST", |n| format!("/v1/elections/e{n}/campaign?ttl=1h"), 4_000).await > 20);
    server.session().await;
    server.expect(201, "PUT", "/v1/queues/jobs", r#"{"max_length":5}"#).await;
    assert!(used(&server) - before < RESERVE);
}

#[tokio::test]
async fn claims_work_whatever_fills_the_quota() {
    let cases = [
        ("PUT", "/v1/kv/team/results/#", MESSAGE_BYTES, r#"Keys under "team/results/" take"#),
        ("PUT", "/v1/kv/#?ttl=1h", MESSAGE_BYTES, "Keys take"),
        ("POST", &*format!("/v1/counters/{}#/add", "c".repeat(400)), 0, "The counters take"),
    ];
    for (method, path, bytes, cause) in cases {
        let server = start(|_| {}).await;
        set_quota(&server, QUOTA).await;
        fill(&server, method, |n| path.replace('#', &n.to_string()), bytes).await;
        // The data then exceeds the quota by more than the claims need.
        set_quota(&server, QUOTA / 2).await;
        let session = server.session().await;
        for (method, path, body) in [
            ("POST", &*format!("/v1/locks/a/acquire?session={session}"), ""),
            ("POST", "/v1/locks/b/acquire?ttl=1h", ""),
            ("POST", "/v1/semaphores/a/acquire?ttl=1h&limit=2", ""),
            ("POST", "/v1/elections/a/campaign?ttl=1h", "me"),
            ("PUT", "/v1/services/a/instances/a?ttl=1h", r#"{"address":"10.0.0.7","port":80}"#),
            ("PUT", "/v1/groups/a/members/a?ttl=1h", "me"),
            ("POST", "/v3/lease/grant", r#"{"ID":7,"TTL":3600}"#),
            ("POST", "/v3/kv/put", r#"{"key":"YQ==","lease":7}"#),
        ] {
            let response =
                Client::connect(server.address).await.call(method, path, &[], body.as_bytes()).await;
            assert!(response.status < 300, "{cause}: {method} {path}: {}", response.text());
        }
        server.expect(507, "PUT", "/v1/kv/more", "x").await;
        server.expect(507, "POST", "/v1/counters/more/add", "").await;
        let items = server.expect(200, "GET", "/v1/summary", "").await.json()["attention"].take();
        let item = items.as_array().unwrap().iter().find(|it| it["kind"] == "quota").unwrap();
        assert!(item["message"].as_str().unwrap().contains(cause), "{item}");
    }
}

#[tokio::test]
async fn the_versions_of_deleted_keys_do_not_use_up_the_reserve() {
    let server = start(|_| {}).await;
    server.expect(200, "PUT", "/v1/versions/policies?prefix=v/", "").await;
    for batch in 0..16 {
        let put = |number| json!({ "op": "put", "key": format!("v/{batch}/{number:0500}"), "value": "x" });
        let puts: Vec<Value> = (0..60).map(put).collect();
        server.expect(200, "POST", "/v1/txn", json!({ "then": puts }).to_string()).await;
    }
    let full = used(&server);
    set_quota(&server, full).await;
    server.expect(200, "DELETE", "/v1/kv?prefix=v/", "").await;
    assert!(used(&server) > full + RESERVE);
    server.expect(200, "POST", "/v1/locks/a/acquire?ttl=1h", "").await;
}
