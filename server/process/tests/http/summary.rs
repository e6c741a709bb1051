//! Tests of `/v1/summary` on a single node. [`members`] tests it on a cluster, and `auth::summary` its permissions.

mod lasting;
mod members;
mod problems;

use std::net::SocketAddr;
use std::time::Duration;

use coracle_test_support::wait;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::openapi;
use crate::support::client::{Client, Frames, request};
use crate::support::server::{TestServer, start};

async fn read(address: SocketAddr) -> Value {
    let response = Client::connect(address).await.get("/v1/summary").await;
    assert_eq!(response.status, 200, "{}", response.text());
    openapi::check("GET", "/v1/summary", &response);
    response.json()
}

/// Returns the first summary that meets a condition.
async fn wait_for_summary(address: SocketAddr, condition: impl Fn(&Value) -> bool) -> Value {
    wait::until("the expected summary", async || {
        let summary = read(address).await;
        if condition(&summary) { Ok(summary) } else { Err(format!("{summary:#}")) }
    })
    .await
}

/// The first element of an array whose `field` has this value, or null.
pub fn find<'a>(array: &'a Value, field: &str, value: &str) -> &'a Value {
    array.as_array().unwrap().iter().find(|element| element[field] == value).unwrap_or(&Value::Null)
}

/// The attention items about objects, each as `SEVERITY KIND FAMILY/NAME`.
pub fn object_items(summary: &Value) -> Vec<String> {
    let items = summary["attention"].as_array().unwrap().iter().filter(|item| item["family"].is_string());
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let line = |item: &Value| {
        let [severity, kind, family, name] = ["severity", "kind", "family", "name"].map(|it| text(&item[it]));
        format!("{severity} {kind} {family}/{name}")
    };
    items.map(line).collect()
}

/// Makes `waiter` join the wait queue of a lock. It stays there while the returned connection is open.
async fn wait_for_lock(server: &TestServer, lock: &str, waiter: &str) -> Client {
    let parked = server.parked().await;
    let mut client = Client::connect(server.address).await;
    let path = format!("/v1/locks/{lock}/acquire?session={waiter}&owner=ci-7&wait=5m");
    client.send(&request("POST", &path, &[], b"")).await;
    server.until_parked(parked + 1).await;
    client
}

#[tokio::test]
async fn objects_are_counted_and_their_problems_are_explained() {
    let server = start(|config| config.attention_after = Duration::from_millis(1).into()).await;
    let holder = server.session().await;
    let waiter = server.session().await;
    server.expect(201, "PUT", "/v1/kv/color", "blue").await;
    let mut waits = Vec::new();
    for lock in 0..8 {
        server.expect(200, "POST", &format!("/v1/locks/l{lock}/acquire?session={holder}"), "").await;
        if lock > 0 {
            waits.push(wait_for_lock(&server, &format!("l{lock}"), &waiter).await);
        }
    }
    server.expect(201, "PUT", "/v1/services/web", "{}").await;
    server.expect(201, "POST", "/v1/queues/mail/messages", "hello").await;
    let received = server.expect(200, "POST", "/v1/queues/mail/receive?visibility=1h", "").await.json();
    let receipt = received["items"][0]["receipt"].as_str().unwrap();
    server.expect(200, "POST", &format!("/v1/queues/mail/nack?receipt={receipt}&fatal=true"), "").await;

    sleep(Duration::from_millis(1)).await;
    let summary = wait_for_summary(server.address, |summary| summary["counted_at"].is_string()).await;
    let count = |family| find(&summary["counts"], "family", family);
    assert_eq!(*count("kv"), json!({ "family": "kv", "total": 1 }));
    assert_eq!(*count("locks"), json!({ "family": "locks", "total": 8, "attention": 7 }));
    assert_eq!(*count("sessions"), json!({ "family": "sessions", "total": 2, "attention": 0 }));
    assert_eq!(*count("counters"), json!({ "family": "counters", "total": 0 }));
    assert_eq!(
        object_items(&summary),
        [
            "critical no_healthy_instance services/web",
            "warning waiters locks/l1",
            "warning waiters locks/l2",
            "warning waiters locks/l3",
            "warning waiters locks/l4",
            "warning waiters locks/l5",
            // The queue `mail` is empty and unconfigured, so only its dead-letter queue exists.
            "warning dead_letters queues/mail.dead",
            "warning objects locks/",
        ]
    );
    let message = |kind| find(&summary["attention"], "kind", kind)["message"].as_str().unwrap();
    assert!(message("waiters").starts_with("The lock `l1` has 1 waiter,"), "{summary:#}");
    assert!(message("objects").starts_with("The locks have 2 more problems."), "{summary:#}");

    server.expect(200, "DELETE", &format!("/v1/sessions/{waiter}"), "").await;
    wait_for_summary(server.address, |summary| find(&summary["counts"], "family", "locks")["attention"] == 0)
        .await;
}

#[tokio::test]
async fn the_quota_is_reported_before_and_when_it_is_full() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/kv/large", vec![b'x'; 900_000]).await;
    assert!(find(&read(server.address).await["attention"], "kind", "quota").is_null());
    server.expect(200, "POST", "/v1/settings", r#"{"quota_bytes":1048576}"#).await;
    let summary = read(server.address).await;
    assert_eq!(find(&summary["attention"], "kind", "quota")["severity"], "warning");
    assert_eq!(summary["storage"]["quota_bytes"], 1_048_576);
    assert!(summary["storage"]["used_bytes"].as_u64() > Some(900_000));
    let rejected = Client::connect(server.address).await.put("/v1/kv/more", &vec![b'x'; 900_000]).await;
    assert_eq!(rejected.code(), "quota_exceeded");
    assert_eq!(find(&read(server.address).await["attention"], "kind", "quota")["severity"], "critical");
}

#[tokio::test]
async fn an_overloaded_node_still_serves_its_summary() {
    let server = start(|config| config.max_requests = 0).await;
    assert_eq!(Client::connect(server.address).await.get("/v1/kv/color").await.code(), "overloaded");
    assert_eq!(read(server.address).await["voters"], 1);
}

#[tokio::test]
async fn a_rejected_deadlock_is_listed_once() {
    let server = start(|_| {}).await;
    let first = server.session().await;
    let second = server.session().await;
    server.expect(200, "POST", &format!("/v1/locks/left/acquire?session={first}"), "").await;
    server.expect(200, "POST", &format!("/v1/locks/right/acquire?session={second}"), "").await;
    let _waiting = wait_for_lock(&server, "right", &first).await;
    assert_eq!(read(server.address).await["deadlocks"], json!([]));
    for _ in 0..2 {
        let path = format!("/v1/locks/left/acquire?session={second}&owner=ci-9&wait=1m");
        assert_eq!(server.expect(409, "POST", &path, "").await.code(), "would_deadlock");
    }
    let summary = read(server.address).await;
    let [deadlock] = &summary["deadlocks"].as_array().unwrap()[..] else { panic!("{summary:#}") };
    assert_eq!(deadlock["locks"], json!(["left", "right"]));
    let message = deadlock["message"].as_str().unwrap();
    assert!(message.contains("`ci-9` waits for `left` and `ci-7` waits for `right`"), "{message}");
}

#[tokio::test]
async fn samples_record_activity() {
    let server = start(|_| {}).await;
    server.session().await;
    server.expect(201, "PUT", "/v1/kv/color", "blue").await;
    let has_key = |sample: &Value| sample["keys"] == 1;
    let summary =
        wait_for_summary(server.address, |it| it["samples"].as_array().unwrap().iter().any(has_key)).await;
    let sample = summary["samples"].as_array().unwrap().iter().find(|it| has_key(it)).unwrap();
    assert_eq!((&sample["sessions"], sample["errors"].as_f64()), (&json!(1), Some(0.0)));
    let total = |field: &str| -> f64 {
        summary["samples"].as_array().unwrap().iter().map(|it| it[field].as_f64().unwrap()).sum()
    };
    assert!(total("writes") > 0.0, "{summary:#}");
    assert!(total("requests") > 0.0, "{summary:#}");
    assert!(total("used_bytes") > 0.0, "{summary:#}");
}

#[tokio::test]
async fn a_stream_repeats_samples_only_when_they_change_and_ends_at_shutdown() {
    const PATH: &str = "/v1/summary?watch=true&heartbeat=1s";
    let server = start(|_| {}).await;
    wait_for_summary(server.address, |summary| summary["samples"] != json!([])).await;
    let mut frames = Frames::open(server.address, "GET", PATH, &[]).await;
    let mut samples = frames.frame().await["summary"]["samples"].take();
    assert!(samples[0].is_object(), "the first frame has the samples");
    let written = server.expect(201, "PUT", "/v1/kv/color", "blue").await.json()["revision"].take();
    loop {
        let line = frames.line().await.unwrap();
        openapi::check_frame("GET", PATH, &line);
        let mut summary = serde_json::from_str::<Value>(&line).unwrap()["summary"].take();
        assert_ne!(summary["samples"], samples);
        match summary["samples"].take() {
            Value::Null if summary["revision"] == written => break,
            Value::Null => {}
            newer => samples = newer,
        }
    }

    let mut limited = Frames::open(server.address, "GET", "/v1/summary?watch=true&limit=1", &[]).await;
    assert_eq!(limited.frame().await["type"], "summary");
    assert_eq!(limited.frame().await, json!({ "type": "bye", "reason": "limit" }));
    assert_eq!(limited.line().await, None);

    let last_frame = async {
        let mut last = String::new();
        while let Some(line) = frames.line().await {
            last = line;
        }
        drop((frames, limited));
        last
    };
    let ((), last) = tokio::join!(server.stop(), last_frame);
    assert_eq!(last, r#"{"type":"bye","reason":"shutdown"}"#);
}
