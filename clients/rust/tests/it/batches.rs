//! Tests that the application gets all items of a batch or broadcast, or an error.

use std::sync::Mutex;
use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::api::queue::Message;
use coracle_client::{Coracle, Error, Queue};
use coracle_test_support::wait;
use serde_json::{Value, json};

use crate::fake::{Fake, Reply, Then};

const SESSION: &str = r#"{"id":"7587d8aa00000001","ttl":"45s","valid_for":"45s","revision":1}"#;

/// Returns one of three items.
fn item(value: &str) -> Value {
    json!({"id": "7-0", "value": value, "content_type": "text/plain", "deliveries": 1,
        "sent": "2026-11-22T05:40:11Z", "generation": 4, "size": 3})
}

fn batch(values: &[&str]) -> Reply {
    Reply::json(200, batch_text(values))
}

fn batch_text(values: &[&str]) -> String {
    let mut message = item("counts");
    message["role"] = "batch".into();
    message["receipt"] = "r1:7-0.9".into();
    message["items"] = values.iter().copied().map(item).collect();
    json!({"items": [message], "revision": 9}).to_string()
}

fn partial_broadcast() -> Reply {
    Reply::json(200, json!({"items": [item("a")], "generation": 4, "more": true, "revision": 9}).to_string())
}

/// Starts a server that answers one receive with `first`, and denies later ones.
async fn serve(first: Reply) -> (Fake, Queue) {
    let mut first = Some(first);
    let fake = Fake::start(move |request| {
        let target = request.target.as_str();
        if target.contains("/receive") {
            first.take().unwrap_or_else(|| Reply::problem(ErrorCode::PermissionDenied))
        } else if target == "/v1/sessions" {
            Reply::json(201, SESSION)
        } else if request.method == "GET" {
            Reply::problem(ErrorCode::QueueNotFound)
        } else {
            Reply::json(200, r#"{"items":[{"receipt":"r1:7-0.9","ok":true}],"revision":9}"#)
        }
    })
    .await;
    let queue = Coracle::builder().endpoints([&fake.url]).build().unwrap().queue("q");
    (fake, queue)
}

fn text<'a>(items: impl IntoIterator<Item = &'a Message>) -> String {
    items.into_iter().filter_map(|item| item.value.as_str()).collect()
}

/// Runs a worker until its second receive, and returns the values of the batches that it handled.
async fn work(queue: &Queue) -> Vec<String> {
    let handled = Mutex::new(Vec::new());
    let record = async |batch: Message| {
        handled.lock().unwrap().push(text(batch.items.iter().flatten()));
        Ok::<_, Error>(())
    };
    let error = queue.worker().run(record).await.unwrap_err();
    assert_eq!(error.error_code(), Some(ErrorCode::PermissionDenied));
    handled.into_inner().unwrap()
}

fn has_line(fake: &Fake, text: &str) -> bool {
    fake.lines().iter().any(|line| line.contains(text))
}

#[tokio::test]
async fn a_whole_batch_is_handled() {
    let (fake, queue) = serve(batch(&["a", "b", "c"])).await;
    assert_eq!(work(&queue).await, ["abc"]);
    assert!(!has_line(&fake, "/nack"));
}

#[tokio::test]
async fn a_batch_that_lacks_an_item_fails_its_delivery() {
    let (fake, queue) = serve(batch(&["a", "c"])).await;
    assert_eq!(queue.receive().await.unwrap_err().error_code(), Some(ErrorCode::MessageNotFound));
    wait::until("a counted nack", async || has_line(&fake, "/nack?reason=message_not_found")).await;

    let (fake, queue) = serve(batch(&["a", "c"])).await;
    assert!(work(&queue).await.is_empty());
    assert!(has_line(&fake, "/nack?reason=message_not_found"));
    assert!(!has_line(&fake, "/ack"));
}

#[tokio::test]
async fn a_partial_broadcast_fails() {
    let (_fake, queue) = serve(partial_broadcast()).await;
    assert_eq!(queue.receive().await.unwrap_err().error_code(), Some(ErrorCode::MessageNotFound));

    let (_fake, queue) = serve(partial_broadcast()).await;
    let error = queue.receive_broadcast(0, Duration::ZERO).await.unwrap_err();
    assert_eq!(error.error_code(), Some(ErrorCode::MessageNotFound));
}

#[tokio::test]
async fn a_batch_may_outlast_the_attempt_timeout_unless_it_stalls() {
    // One chunk takes at least 2 ms, so the response takes over a second and each MiB far less.
    let slowly = |then| {
        let mut chunks = vec![" ".repeat(32 * 1024); 600];
        chunks[0] = batch_text(&["a", "b", "c"]);
        Reply::Stream { chunks, then }
    };
    let impatient = |fake: &Fake| {
        let second = Duration::from_secs(1);
        Coracle::builder().endpoints([&fake.url]).attempt_timeout(second).deadline(second).build().unwrap()
    };

    let (fake, _) = serve(slowly(Then::End)).await;
    let jobs = impatient(&fake).queue("q").receive().await.unwrap();
    assert_eq!(text(jobs[0].message().items.iter().flatten()), "abc");

    let (fake, _) = serve(slowly(Then::Silence)).await;
    let error = impatient(&fake).queue("q").receive().await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error}");
}
