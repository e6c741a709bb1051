//! Tests that a receiver writes nothing while it merely continues to wait.

use coracle_recipes::queue;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::auth::TestPrincipal;
use crate::support::client::Client;
use crate::support::server::{TestServer, start, start_in_real_time};

const SUBSCRIPTION: &str = "/v1/topics/orders/subscriptions/billing";

fn keeping(session: &str, query: &str) -> String {
    format!("/v1/queues/jobs/receive?keep=true&session={session}&{query}")
}

fn revision(server: &TestServer) -> u64 {
    server.state().0.0
}

fn values(received: &Value) -> Value {
    received["items"].as_array().unwrap().iter().map(|item| item["value"].clone()).collect()
}

async fn receive(server: &TestServer, path: &str) -> Value {
    values(&server.expect(200, "POST", path, "").await.json())
}

async fn receive_with_key(server: &TestServer, path: &str, key: &str) -> Value {
    let mut client = Client::connect(server.address).await;
    let response = client.call("POST", path, &[("Idempotency-Key", key)], b"").await;
    assert_eq!(response.status, 200, "{}", response.text());
    values(&response.json())
}

/// Starts a receive with an idempotency key, and returns once it waits.
async fn start_waiting(server: &TestServer, path: String, key: &'static str) -> JoinHandle<Value> {
    let mut client = Client::connect(server.address).await;
    let parked = server.parked().await;
    let waiting = tokio::spawn(async move {
        values(&client.call("POST", &path, &[("Idempotency-Key", key)], b"").await.json())
    });
    server.until_parked(parked + 1).await;
    waiting
}

async fn send(server: &TestServer, text: &str) {
    server.expect(201, "POST", "/v1/queues/jobs/messages", text).await;
}

async fn waiting_receivers(server: &TestServer) -> Value {
    server.expect(200, "GET", "/v1/queues/jobs", "").await.json()["waiting"].clone()
}

async fn start_with_queue() -> TestServer {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/queues/jobs", "{}").await;
    server
}

#[tokio::test]
async fn continued_waits_write_nothing_beside_unrelated_writes() {
    for receivers in [2, 20] {
        let server = start_with_queue().await;
        server.expect(201, "PUT", SUBSCRIPTION, "{}").await;
        let mut paths = Vec::new();
        for _ in 0..receivers {
            let session = server.session().await;
            paths.push(keeping(&session, "wait=10ms"));
            paths.push(format!("{SUBSCRIPTION}/receive?session={session}&wait=10ms"));
        }
        for path in &paths {
            assert_eq!(receive(&server, path).await, json!([]));
        }
        let before = revision(&server);
        for (index, path) in paths.iter().enumerate() {
            let key = index.to_string();
            assert_eq!(receive_with_key(&server, path, &key).await, json!([]));
            // A log entry would have used up the idempotency key, even if it changed nothing.
            let mut client = Client::connect(server.address).await;
            let put = client.call("PUT", &format!("/v1/kv/{key}"), &[("Idempotency-Key", &key)], b"x").await;
            assert_eq!(put.status, 201, "{path}: {}", put.text());
        }
        assert_eq!(revision(&server) - before, paths.len() as u64, "only the puts");
    }
}

#[tokio::test]
async fn a_kept_position_is_served_before_later_arrivals() {
    let server = start_with_queue().await;
    let early = server.session().await;
    let late = server.session().await;
    receive(&server, &keeping(&early, "wait=10ms")).await;
    let late = start_waiting(&server, keeping(&late, "wait=1m"), "late").await;
    let early = start_waiting(&server, keeping(&early, "wait=1m&max=5"), "early").await;
    send(&server, "first").await;
    send(&server, "second").await;
    assert_eq!((early.await.unwrap(), late.await.unwrap()), (json!(["first"]), json!(["second"])));
}

#[tokio::test]
async fn a_message_between_two_requests_goes_to_the_second_and_to_its_retry() {
    let server = start_with_queue().await;
    let session = server.session().await;
    receive(&server, &keeping(&session, "wait=10ms")).await;
    send(&server, "first").await;
    send(&server, "second").await;
    for _ in 0..2 {
        assert_eq!(receive_with_key(&server, &keeping(&session, "wait=1m"), "key").await, json!(["first"]));
    }
}

#[tokio::test]
async fn a_position_with_other_options_is_replaced() {
    let server = start_with_queue().await;
    let session = server.session().await;
    for options in ["max=5", "max=2", "max=2&visibility=1m", "max=2&visibility=1m&ack=true", "max=9"] {
        let before = revision(&server);
        receive(&server, &keeping(&session, &format!("wait=10ms&{options}"))).await;
        assert!(revision(&server) > before, "{options}");
        assert_eq!(waiting_receivers(&server).await, 1, "{options}");
    }
    send(&server, "first").await;
    send(&server, "second").await;
    assert_eq!(receive(&server, &keeping(&session, "wait=1m&max=1")).await, json!(["first"]));
}

#[tokio::test]
async fn a_position_ends_with_a_receive_that_does_not_wait_or_with_its_session() {
    let server = start_with_queue().await;
    let session = server.session().await;
    receive(&server, &keeping(&session, "wait=10ms")).await;
    receive(&server, &keeping(&session, "max=1")).await;
    assert_eq!(waiting_receivers(&server).await, 0);

    receive(&server, &keeping(&session, "wait=10ms")).await;
    server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;
    assert_eq!(waiting_receivers(&server).await, 0);
    let rejected = server.expect(400, "POST", "/v1/queues/jobs/receive?keep=true&wait=1s&ttl=1m", "").await;
    assert!(rejected.text().contains("requires session"), "{}", rejected.text());
}

#[tokio::test]
async fn a_subscription_receive_that_began_idle_is_replayed() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", SUBSCRIPTION, "{}").await;
    let path = format!("{SUBSCRIPTION}/receive?wait=1m");
    receive(&server, &format!("{SUBSCRIPTION}/receive")).await;
    let waiting = start_waiting(&server, path.clone(), "key").await;
    server.expect(201, "POST", "/v1/topics/orders/messages", "paid").await;
    assert_eq!(waiting.await.unwrap(), json!(["paid"]));
    assert_eq!(receive_with_key(&server, &path, "key").await, json!(["paid"]));
}

#[tokio::test]
async fn a_wait_that_writes_nothing_still_needs_its_own_session() {
    let server = start_with_queue().await;
    server.expect(201, "PUT", SUBSCRIPTION, "{}").await;
    let admin = TestPrincipal::anonymous(&server).enable_auth().await;
    let rules = ["read,write queues/*", "read topics/*", "read,write subscriptions/*"];
    let owner = admin.token_with_rules("a", &rules).await;
    let other = admin.token_with_rules("b", &rules).await;
    let session = owner.session("ttl=1h").await;
    for path in [
        keeping(&session, "wait=10ms"),
        keeping(&session, "wait=10ms&visibility=1m"),
        format!("{SUBSCRIPTION}/receive?session={session}&wait=10ms"),
    ] {
        owner.expect_ok(&format!("POST {path}"), "").await;
        other.expect_error("session_expired", &format!("POST {path}"), "").await;
        other.expect_error("session_expired", &format!("POST {path}&ack=true"), "").await;
        assert_eq!(admin.expect_ok("GET /v1/queues/jobs", "").await["waiting"], 1);
    }
}

#[tokio::test]
async fn an_idle_subscription_reports_no_gap_for_messages_that_its_filter_excludes() {
    for subject in ["orders", "*"] {
        let server = start(|_| {}).await;
        let path = format!("/v1/topics/{subject}/subscriptions/billing");
        server.expect(201, "PUT", "/v1/topics/orders", r#"{"max_messages":40}"#).await;
        server.expect(201, "PUT", &path, r#"{"filter":"mine"}"#).await;
        for batch in 0..25 {
            let items: Vec<_> =
                (0..40).map(|n| json!({ "value": "x", "key": format!("k{batch}-{n}") })).collect();
            let items = json!({ "items": items }).to_string();
            server.expect(201, "POST", "/v1/topics/orders/messages?batch=true", items).await;
            let received = server.expect(200, "POST", &format!("{path}/receive?wait=10ms"), "").await.json();
            assert_eq!(received.get("gap"), None, "{subject}");
        }
    }
}

#[tokio::test]
async fn a_receiver_that_does_not_return_ends_only_its_own_position() {
    let server = start_in_real_time(|_| {}).await;
    let late = server.session().await;
    assert_eq!(receive(&server, &keeping(&late, "wait=10ms")).await, json!([]));
    let next = start_waiting(&server, keeping(&server.session().await, "wait=1m"), "next").await;
    let _last = start_waiting(&server, keeping(&server.session().await, "wait=1m"), "last").await;
    let tickets = || server.node().read(|store| queue::waiting_receivers(store.view(), "jobs", 10));
    let before = tickets();

    send(&server, "job").await;
    assert_eq!(next.await.unwrap(), json!(["job"]));
    assert_eq!(tickets(), before[2..]);
    server.stop().await;
}

#[tokio::test]
async fn detached_deliveries_outlast_their_session_and_are_replayed_after_it() {
    let server = start_with_queue().await;
    server.expect(201, "PUT", SUBSCRIPTION, "{}").await;

    for (source, target) in [("/v1/queues/jobs", "/v1/queues/jobs"), (SUBSCRIPTION, "/v1/topics/orders")] {
        server.expect(400, "POST", &format!("{source}/receive?detach=true"), "").await;
        let session = server.session().await;
        let path = format!("{source}/receive?detach=true&visibility=1h&session={session}");
        let waiting = start_waiting(&server, format!("{path}&wait=1m"), source).await;
        server.expect(201, "POST", &format!("{target}/messages"), "one").await;
        assert_eq!(waiting.await.unwrap(), json!(["one"]));

        server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;
        assert_eq!(receive_with_key(&server, &path, source).await, json!(["one"]));

        server.expect(201, "POST", &format!("{target}/messages"), "two").await;
        server.expect(410, "POST", &path, "").await;
        assert_eq!(server.expect(200, "GET", source, "").await.json()["in_flight"], 1);
    }
}

#[tokio::test]
async fn a_detached_delivery_keeps_the_name_of_its_session() {
    let server = start_with_queue().await;
    let opened = server.expect(201, "POST", "/v1/sessions", r#"{"name":"mailer"}"#).await.json();
    let session = opened["id"].as_str().unwrap();
    let path = keeping(session, "detach=true&visibility=1h");

    let waiting = start_waiting(&server, format!("{path}&wait=1m"), "first").await;
    for text in ["awaited", "ready", "named"] {
        send(&server, text).await;
    }
    waiting.await.unwrap();
    receive(&server, &path).await;
    receive(&server, &format!("{path}&owner=ann")).await;
    server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;

    let messages = server.expect(200, "GET", "/v1/queues/jobs/messages", "").await.json();
    let owners: Value = messages["items"].as_array().unwrap().iter().map(|it| it["owner"].clone()).collect();
    assert_eq!(owners, json!(["mailer", "mailer", "ann"]));
}

#[tokio::test]
async fn a_subscription_names_its_busy_consumers_with_the_oldest_delivery_first() {
    const SUBSCRIPTION: &str = "/v1/topics/news/subscriptions/s";
    let server = start_with_queue().await;
    server.expect(201, "PUT", SUBSCRIPTION, "{}").await;

    for (name, is_detached) in [("hung", true), ("attached", false), ("hung", true)] {
        let session = server.expect(201, "POST", &format!("/v1/sessions?name={name}"), "").await.json();
        let query = format!("session={}&detach={is_detached}", session["id"].as_str().unwrap());
        server.expect(201, "POST", "/v1/topics/news/messages", "a").await;
        server.expect(200, "POST", &format!("{SUBSCRIPTION}/receive?visibility=1h&{query}"), "").await;
    }

    let subscription = server.expect(200, "GET", SUBSCRIPTION, "").await.json();
    assert_eq!(subscription["busy_consumers"], json!(["hung", "attached"]));
}

#[tokio::test]
async fn a_detached_wait_gets_an_attached_delivery_once_the_queue_is_single_active() {
    let server = start_with_queue().await;
    let session = server.session().await;
    let waiting = start_waiting(&server, keeping(&session, "detach=true&visibility=1h&wait=1m"), "k").await;

    server.expect(200, "PUT", "/v1/queues/jobs", r#"{"single_active":true}"#).await;
    send(&server, "one").await;
    assert_eq!(waiting.await.unwrap(), json!(["one"]));

    server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;
    assert_eq!(server.expect(200, "GET", "/v1/queues/jobs", "").await.json()["ready"], 1);
}
