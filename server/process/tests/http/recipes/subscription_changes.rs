//! Tests of what a subscription's clients see when it, or its topic, changes under them.

use coracle_test_support::wait;
use serde_json::{Value, json};

use crate::auth::start_with_auth;
use crate::support::client::{Client, RawResponse};
use crate::support::server::{TestServer, start};

const SUBSCRIPTION: &str = "/v1/topics/orders/subscriptions/billing";

async fn publish(server: &TestServer, text: &str) {
    server.expect(201, "POST", "/v1/topics/orders/messages", format!("{text:100}")).await;
}

async fn show(server: &TestServer, path: &str) -> Value {
    server.expect(200, "GET", path, "").await.json()
}

async fn receive_once(server: &TestServer, query: &str) -> Value {
    let mut client = Client::connect(server.address).await;
    client
        .call("POST", &format!("{SUBSCRIPTION}/receive?{query}"), &[("Idempotency-Key", "k")], b"")
        .await
        .json()
}

/// Makes a change while a receive waits, and returns that receive's response.
async fn receive_during(server: &TestServer, change: impl Future<Output = RawResponse>) -> RawResponse {
    let mut client = Client::connect(server.address).await;
    let path = format!("{SUBSCRIPTION}/receive?wait=1m");
    let change_later = async {
        server.until_parked(1).await;
        change.await
    };
    tokio::join!(client.post(&path, b""), change_later).0
}

#[tokio::test]
async fn a_retried_receive_reports_removed_messages_as_one_gap_and_orphans_no_delivery() {
    for is_acked in [false, true] {
        let server = start(|_| {}).await;
        server.expect(201, "PUT", "/v1/topics/orders", r#"{"max_messages":2}"#).await;
        server.expect(201, "PUT", SUBSCRIPTION, "{}").await;
        let lifetime =
            if is_acked { "ack=true".to_owned() } else { format!("session={}", server.session().await) };
        let query = format!("max=2&{lifetime}");
        publish(&server, "a").await;
        publish(&server, "b").await;
        receive_once(&server, &query).await;
        publish(&server, "c").await;

        let retried = receive_once(&server, &query).await;
        assert_eq!(retried["gap"], json!({"from": 0, "to": 1}));
        assert_eq!(retried["items"][0]["seq"], 2);
        assert_eq!(receive_once(&server, &query).await["gap"], retried["gap"]);

        let delivered = retried["items"].as_array().unwrap().len();
        assert_eq!(show(&server, SUBSCRIPTION).await["in_flight"], if is_acked { 0 } else { delivered });
        let next = server.expect(200, "POST", &format!("{SUBSCRIPTION}/receive"), "").await.json();
        assert_eq!(next["gap"], Value::Null);
        server.stop().await;
    }
}

#[tokio::test]
async fn a_retry_follows_all_earlier_retries_that_reported_a_gap() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/topics/orders", r#"{"max_messages":2}"#).await;
    server.expect(201, "PUT", SUBSCRIPTION, "{}").await;
    let query = format!("session={}", server.session().await);
    publish(&server, "a").await;
    for text in ["b", "c", "d"] {
        publish(&server, text).await;
        receive_once(&server, &query).await;
    }

    let retried = receive_once(&server, &query).await;
    assert_eq!(retried["items"][0]["seq"], 3);
    assert_eq!(retried["gap"], json!({"from": 0, "to": 2}));
    server.stop().await;
}

#[tokio::test]
async fn a_raw_receive_reports_a_gap_in_a_header() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/topics/orders", r#"{"max_messages":1}"#).await;
    server.expect(201, "PUT", SUBSCRIPTION, "{}").await;
    publish(&server, "a").await;
    publish(&server, "b").await;

    let raw = server.expect(200, "POST", &format!("{SUBSCRIPTION}/receive?format=raw"), "").await;
    assert_eq!(raw.header("coracle-gap"), Some("0-1"));
    server.stop().await;
}

#[tokio::test]
async fn a_seek_a_queue_and_a_deletion_each_wake_a_waiting_receiver() {
    let server = start(|_| {}).await;
    publish(&server, "a").await;
    server.expect(201, "PUT", SUBSCRIPTION, r#"{"visibility":"1h"}"#).await;

    let seek = format!("{SUBSCRIPTION}/seek?to=first");
    assert_eq!(
        receive_during(&server, server.expect(200, "POST", &seek, "")).await.json()["items"][0]["seq"],
        1
    );

    let forward = server.expect(200, "PUT", SUBSCRIPTION, r#"{"forward_to":"q"}"#);
    assert_eq!(receive_during(&server, forward).await.code(), "subscription_forwards");

    server.expect(409, "POST", &format!("{SUBSCRIPTION}/receive?hold=true"), "").await;
    let useless = server.expect(200, "PUT", SUBSCRIPTION, r#"{"max_deliveries":2}"#).await;
    assert!(useless.header("coracle-warning").is_some());

    server.expect(200, "PUT", SUBSCRIPTION, r#"{"forward_to":""}"#).await;
    let delete = server.expect(200, "DELETE", SUBSCRIPTION, "");
    assert_eq!(receive_during(&server, delete).await.code(), "subscription_not_found");
    server.stop().await;
}

#[tokio::test]
async fn messages_that_were_published_before_a_deletion_are_forwarded() {
    let server = start(|_| {}).await;
    for (count, deleted) in [(1, SUBSCRIPTION), (2, "/v1/topics/orders")] {
        server.expect(201, "PUT", SUBSCRIPTION, r#"{"forward_to":"q"}"#).await;
        publish(&server, "a").await;
        server.expect(200, "DELETE", deleted, "").await;
        assert_eq!(show(&server, "/v1/queues/q").await["ready"], count, "{deleted}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_full_queue_shows_in_the_subscription_and_its_losses_need_attention() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/queues/q", r#"{"max_length":1}"#).await;
    server.expect(201, "PUT", "/v1/topics/orders", r#"{"max_messages":1}"#).await;
    server.expect(201, "PUT", SUBSCRIPTION, r#"{"forward_to":"q"}"#).await;
    for text in ["a", "b", "c"] {
        publish(&server, text).await;
    }

    wait::until("the loss is counted", async || show(&server, SUBSCRIPTION).await["gaps"] == 1).await;
    assert_eq!(show(&server, SUBSCRIPTION).await["held_back"], "queue_full");
    let problems = server.expect(200, "GET", "/v1/topics?attention=true", "").await.text();
    assert!(problems.contains("orders"), "{problems}");
    server.stop().await;
}

#[tokio::test]
async fn a_forwarded_dead_letter_shows_its_origin_and_reason() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", SUBSCRIPTION, r#"{"max_deliveries":1}"#).await;
    server.expect(201, "PUT", "/v1/topics/orders.dead/subscriptions/s", r#"{"forward_to":"q"}"#).await;
    publish(&server, "a").await;

    let receipt = receive_once(&server, "").await["items"][0]["receipt"].take();
    let nack = format!("{SUBSCRIPTION}/nack?receipt={}&reason=broken", receipt.as_str().unwrap());
    server.expect(200, "POST", &nack, "").await;

    let received = server.expect(200, "POST", "/v1/queues/q/receive?wait=1m", "").await.json();
    let origin = json!({"topic": "orders", "seq": 1, "subject": "orders", "subscription": "billing", "deliveries": 1, "reason": "broken"});
    assert_eq!(received["items"][0]["topic_dead"], origin);
    server.stop().await;
}

#[tokio::test]
async fn forwarding_needs_the_permission_to_send_for_as_long_as_it_lasts() {
    let (server, admin) = start_with_auth().await;
    let own = ["read topics/orders", "write,configure subscriptions/orders/billing"];
    let billing = admin.token_with_rules("billing", &own).await;
    let put = format!("PUT {SUBSCRIPTION}");
    let forward = r#"{"forward_to":"q"}"#;
    assert_eq!(billing.expect_error("permission_denied", &put, forward).await["missing"], "write queues/q");

    admin.allow("billing", &[own[0], own[1], "write queues/q"]).await;
    billing.expect_ok(&put, forward).await;
    admin.allow("billing", &own).await;
    billing.expect_ok(&put, "{}").await;
    billing.expect_error("permission_denied", &put, r#"{"filter":"a"}"#).await;
    billing.expect_error("permission_denied", &format!("POST {SUBSCRIPTION}/seek?to=first"), "").await;

    admin.expect_ok("POST /v1/topics/orders/messages", "a").await;
    assert_eq!(admin.expect_ok(&format!("GET {SUBSCRIPTION}"), "").await["held_back"], "permission_denied");
    assert_eq!(admin.expect_ok("POST /v1/queues/q/receive?wait=200ms", "").await["items"], json!([]));

    admin.allow("billing", &[own[0], own[1], "write queues/q"]).await;
    let received = admin.expect_ok("POST /v1/queues/q/receive?wait=1m", "").await;
    assert_eq!(received["items"][0]["topic"], "orders");
    server.stop().await;
}

#[tokio::test]
async fn a_queue_counts_all_its_sources_and_names_the_readable_ones() {
    let (server, admin) = start_with_auth().await;
    let billing = admin.token_with_rules("billing", &["read queues/q", "read topics/orders"]).await;
    for number in 0..70 {
        admin
            .expect_ok(&format!("PUT /v1/topics/audit/subscriptions/s{number}"), r#"{"forward_to":"q"}"#)
            .await;
    }
    admin.expect_ok("PUT /v1/topics/orders/subscriptions/plain", "{}").await;
    admin.expect_ok(&format!("PUT {SUBSCRIPTION}"), r#"{"forward_to":"q","filter":"eu.>"}"#).await;

    let items = json!([{"topic": "orders", "name": "billing", "filter": "eu.>"}]);
    assert_eq!(billing.expect_ok("GET /v1/queues/q/sources", "").await, json!({"items": items, "total": 71}));

    admin.expect_ok(&format!("PUT {SUBSCRIPTION}"), r#"{"forward_to":"other"}"#).await;
    assert_eq!(billing.expect_ok("GET /v1/queues/q/sources", "").await, json!({"items": [], "total": 70}));
    server.stop().await;
}
