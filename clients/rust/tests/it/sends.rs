//! Tests how concurrent sends and publishes share requests.

use std::future::IntoFuture;
use std::time::Duration;

use coracle_client::api::{Effect, ErrorCode, Value};
use coracle_client::{Coracle, Error};
use coracle_test_support::wait;
use futures::FutureExt;
use futures::future::join_all;
use serde_json::json;

use crate::fake::{Fake, Reply, Request};

fn is_batch(request: &Request) -> bool {
    request.target.ends_with("batch=true")
}

/// Returns the texts of a request's messages.
fn texts(request: &Request) -> Vec<String> {
    if !is_batch(request) {
        return vec![String::from_utf8_lossy(&request.body).into_owned()];
    }
    let body: serde_json::Value = serde_json::from_slice(&request.body).unwrap();
    body["items"].as_array().unwrap().iter().map(|item| item["value"].as_str().unwrap().to_owned()).collect()
}

/// Accepts a send, and uses each message's text as its ID.
fn accept(request: &Request) -> Reply {
    let items: Vec<_> = texts(request).iter().map(|text| json!({ "id": text, "revision": 7 })).collect();
    let body = if is_batch(request) { json!({ "items": items, "revision": 8 }) } else { items[0].clone() };
    Reply::json(201, body.to_string())
}

fn requests(fake: &Fake) -> Vec<String> {
    fake.seen().iter().map(|request| texts(request).concat()).collect()
}

async fn start(script: impl FnMut(&Request) -> Reply + Send + 'static) -> (Fake, Coracle) {
    let fake = Fake::start(script).await;
    let client = Coracle::builder().endpoints([&fake.url]).build().unwrap();
    (fake, client)
}

/// Sends each letter concurrently through a handle of its own, and returns the IDs.
async fn send_each(client: &Coracle, letters: &str) -> Vec<Result<String, Error>> {
    let send = async |letter: char| Ok(client.queue("q").send(letter.to_string()).await?.id);
    join_all(letters.chars().map(send)).await
}

#[tokio::test]
async fn sends_share_a_request_and_have_their_own_results() {
    let (fake, client) = start(accept).await;
    let ids: String = send_each(&client, "abcd").await.into_iter().map(Result::unwrap).collect();
    assert_eq!(ids, "abcd");
    assert_eq!(requests(&fake), ["a", "bcd"]);

    send_each(&client, "ef").await;
    assert_eq!(fake.lines()[2..], ["POST /v1/queues/q/messages"; 2]);
}

#[tokio::test]
async fn publishes_have_their_own_sequence_numbers() {
    for (last, expected) in [(9, [7, 8, 9]), (0, [0, 0, 0])] {
        let body = json!({ "first_seq": expected[0], "seq": last, "revision": 3 }).to_string();
        let (_fake, client) = start(move |_| Reply::json(201, &body)).await;
        let results = join_all((0..4).map(|_| client.topic("t").publish("x").into_future())).await;

        for (result, seq) in results.into_iter().skip(1).map(Result::unwrap).zip(expected) {
            assert_eq!(result.seq, seq);
            assert_eq!(result.first_seq, None);
        }
    }
}

#[tokio::test]
async fn a_batch_is_limited_in_items_and_bytes() {
    for (count, bytes, expected) in [(103, 1, [1, 100, 2]), (11, 30_000, [1, 8, 2])] {
        let (fake, client) = start(accept).await;
        join_all((0..count).map(|_| client.queue("q").send("x".repeat(bytes)).into_future())).await;
        let sizes: Vec<_> = fake.seen().iter().map(|request| texts(request).len()).collect();
        assert_eq!(sizes, expected);
    }
}

#[tokio::test]
async fn calls_that_a_batch_cannot_express_travel_alone() {
    let (fake, client) = start(accept).await;
    let queue = client.queue("q");
    let trace = "00-11111111111111111111111111111111-2222222222222222-01".parse().unwrap();
    let traced = client.with_traceparent(trace).queue("q");
    let sends = |_| {
        [
            queue.send("x").replace("id"),
            queue.send("x").generation(1),
            queue.send("x").ttl(Duration::from_hours(1)),
            queue.send("x").header("Upper", "case"),
            queue.send("x".repeat(40_000)),
            queue.send(Value::new("x", "")),
            queue.send(Value::new("x", "application/x-www-form-urlencoded")),
            queue.send(Value::new("x", "no media type")),
            traced.send("x"),
        ]
    };

    join_all((0..3).flat_map(sends).map(IntoFuture::into_future)).await;
    assert_eq!(fake.seen().len(), 27);
}

#[tokio::test]
async fn a_rejected_batch_is_repeated_in_order() {
    let (fake, client) = start(|request| {
        if request.body.contains(&b'!') { Reply::problem(ErrorCode::QueueFull) } else { accept(request) }
    })
    .await;

    let results = send_each(&client, "ab!d").await;
    assert_eq!(requests(&fake), ["a", "b!d", "b", "!", "d"]);
    assert_eq!(results[1].as_ref().unwrap(), "b");
    assert_eq!(results[2].as_ref().unwrap_err().error_code(), Some(ErrorCode::QueueFull));
    assert_eq!(results[3].as_ref().unwrap(), "d");
}

#[tokio::test]
async fn a_batch_that_may_have_been_stored_is_never_split() {
    let mut replies = vec![Reply::problem(ErrorCode::QueueFull), Reply::Cut];
    let (fake, client) =
        start(move |request| if is_batch(request) { replies.pop().unwrap() } else { accept(request) }).await;

    let results = send_each(&client, "abc").await;
    assert_eq!(requests(&fake), ["a", "bc", "bc"]);
    assert_eq!(fake.seen()[1].header("idempotency-key"), fake.seen()[2].header("idempotency-key"));
    for result in &results[1..] {
        assert_eq!(result.as_ref().unwrap_err().effect(), Effect::Unknown);
    }
}

#[tokio::test]
async fn a_response_with_too_few_items_fails_every_call() {
    let short = r#"{"items":[{"id":"b"}],"revision":8}"#;
    let (_fake, client) =
        start(move |request| if is_batch(request) { Reply::json(201, short) } else { accept(request) }).await;

    for result in &send_each(&client, "abc").await[1..] {
        assert!(matches!(result, Err(Error::Protocol(_))), "{result:?}");
    }
}

#[tokio::test]
async fn a_cancelled_call_spares_the_others() {
    let mut first_reply = Some(Reply::problem(ErrorCode::Overloaded));
    let (fake, client) =
        start(move |request| first_reply.take_if(|_| is_batch(request)).unwrap_or_else(|| accept(request)))
            .await;
    let [mut a, mut b, mut c, mut d] =
        ["a", "b", "c", "d"].map(|text| client.queue("q").send(text).into_future());
    for send in [&mut a, &mut b, &mut c, &mut d] {
        assert!(send.now_or_never().is_none());
    }

    drop(b);
    a.await.unwrap();
    tokio::select! {
        result = c => panic!("the send ended: {result:?}"),
        () = wait::until("the batch", async || fake.seen().len() == 2) => {}
    }
    assert_eq!(d.await.unwrap().id, "d");
    assert_eq!(requests(&fake), ["a", "cd", "cd"]);
}

#[tokio::test]
async fn a_stalled_request_does_not_hold_later_calls() {
    let (fake, client) =
        start(|request| if request.body == b"a" { Reply::Hang } else { accept(request) }).await;
    tokio::select! {
        biased;
        results = send_each(&client, "a") => panic!("the send ended: {results:?}"),
        results = send_each(&client, "bc") => assert!(results.iter().all(Result::is_ok)),
    }
    assert_eq!(requests(&fake), ["a", "bc"]);
}

#[tokio::test]
async fn closing_fails_waiting_calls_without_effect() {
    let (fake, client) = start(|_| Reply::Hang).await;
    let close = async {
        wait::until("the first send", async || !fake.seen().is_empty()).await;
        client.close().await.unwrap();
    };

    let (results, ()) = tokio::join!(send_each(&client, "abc"), close);
    let effects: Vec<_> = results.into_iter().map(|result| result.unwrap_err().effect()).collect();
    assert_eq!(effects, [Effect::Unknown, Effect::None, Effect::None]);
}
