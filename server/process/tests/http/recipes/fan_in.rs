//! Tests that every way to receive a batch or broadcast returns all of its items, past the limits of a page.

use coracle_test_support::wait;
use serde_json::{Value, json};

use crate::support::client::{Client, Frames};
use crate::support::server::{TestServer, start};

/// The number of items and the size of each: more than 1 MiB, and more than 1,000 items.
const SHAPES: [(usize, usize); 2] = [(10, 200_000), (1_200, 4)];

async fn release(
    server: &TestServer,
    queue: &str,
    delivery: &str,
    (count, bytes): (usize, usize),
) -> Vec<String> {
    let config = json!({"kind": "barrier", "barrier": {"size": count, "delivery": delivery}});
    server.expect(201, "PUT", &format!("/v1/queues/{queue}"), config.to_string()).await;

    let parts: Vec<_> = (0..count).map(|number| format!("{number:x<4}{}", "y".repeat(bytes - 4))).collect();
    for chunk in parts.chunks((500_000 / bytes).min(1_000)) {
        let items: Vec<_> = chunk.iter().map(|part| json!({"value": part})).collect();
        let path = format!("/v1/queues/{queue}/messages?batch=true");
        server.expect(201, "POST", &path, json!({"items": items}).to_string()).await;
    }
    parts
}

async fn until_empty(server: &TestServer, queue: &str) {
    let path = format!("/v1/queues/{queue}");
    wait::until("the items are swept", async || {
        server.expect(200, "GET", &path, "").await.json()["length"] == 0
    })
    .await;
}

fn values(items: &Value) -> Vec<&str> {
    items.as_array().unwrap().iter().map(|item| item["value"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_batch_has_all_items_in_a_response_a_retry_and_a_stream() {
    let server = start(|_| {}).await;
    for shape in SHAPES {
        for ack in [false, true] {
            let queue = format!("{}-{ack}", shape.0);
            let parts = release(&server, &queue, "batch", shape).await;

            let path = format!("/v1/queues/{queue}/receive?ack={ack}&visibility=1h");
            let mut client = Client::connect(server.address).await;
            for attempt in 0..2 {
                if attempt == 1 && ack {
                    until_empty(&server, &queue).await;
                }
                let received = client.call("POST", &path, &[("Idempotency-Key", &queue)], b"").await.json();
                assert!(values(&received["items"][0]["items"]) == parts, "{path}, attempt {attempt}");
            }
        }

        let queue = format!("{}-held", shape.0);
        let parts = release(&server, &queue, "batch", shape).await;
        let path = format!("/v1/queues/{queue}/receive?hold=true");
        let mut frames = Frames::open(server.address, "POST", &path, &[]).await;
        let delivered = loop {
            let frame = frames.frame().await;
            if frame["type"] == "delivered" {
                break frame;
            }
        };
        assert!(values(&delivered["items"][0]["items"]) == parts, "{path}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_broadcast_has_all_items_or_fails() {
    let server = start(|_| {}).await;
    for shape in SHAPES {
        let queue = shape.0.to_string();
        let parts = release(&server, &queue, "broadcast", shape).await;
        let path = format!("/v1/queues/{queue}/receive");
        let received = server.expect(200, "POST", &path, "").await.json();
        assert!(values(&received["items"]) == parts, "{shape:?}");

        let encoded = server.expect(200, "POST", &format!("{path}?values=base64"), "").await.json();
        assert!(encoded["items"].as_array().unwrap().iter().all(|item| item["value_base64"].is_string()));

        let id = received["items"][3]["id"].as_str().unwrap();
        server.expect(200, "DELETE", &format!("/v1/queues/{queue}/messages/{id}"), "").await;
        assert_eq!(server.expect(404, "POST", &path, "").await.code(), "message_not_found");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_raw_batch_has_its_items() {
    let server = start(|_| {}).await;
    release(&server, "q", "batch", (2, 4)).await;
    let raw = server.expect(200, "POST", "/v1/queues/q/receive?format=raw", "").await;
    assert_eq!(raw.json()["items"].as_array().unwrap().len(), 2);
    assert!(raw.header("coracle-receipt").is_some());
    server.stop().await;
}

#[tokio::test]
async fn a_raw_batch_that_is_acknowledged_on_delivery_has_its_items() {
    let server = start(|_| {}).await;
    let parts = release(&server, "q", "batch", (2, 4)).await;
    let body = server.expect(200, "POST", "/v1/queues/q/receive?format=raw&ack=true", "").await.json();
    assert_eq!(body["size"], 2);
    assert_eq!(values(&body["items"]), parts);
    server.stop().await;
}

#[tokio::test]
async fn a_receiver_that_waits_for_a_broadcast_learns_that_the_queue_has_expired() {
    let server = start(|_| {}).await;
    let config = r#"{"kind":"barrier","ttl":"5s","barrier":{"size":2,"delivery":"broadcast"}}"#;
    server.expect(201, "PUT", "/v1/queues/q", config).await;
    let problem = server.expect(409, "POST", "/v1/queues/q/receive?wait=10s", "").await.json();
    assert!(problem["detail"].as_str().unwrap().contains("it has expired"), "{problem}");
}
