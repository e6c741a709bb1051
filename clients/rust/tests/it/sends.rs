//! Tests how concurrent sends and publishes share requests.

use std::future::IntoFuture;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use coracle_client::api::{CombinedSend, CombinedSends, Effect, ErrorCode, Problem};
use coracle_client::{Coracle, Error};
use coracle_test_support::wait;
use futures::FutureExt;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::fake::{Fake, Reply, Request};

fn is_shared(request: &Request) -> bool {
    request.target.ends_with("/combined")
}

fn shared_sends(request: &Request) -> Vec<CombinedSend> {
    serde_json::from_slice::<CombinedSends>(&request.body).unwrap().sends
}

/// Returns the texts of a request's messages.
fn texts(request: &Request) -> Vec<String> {
    if !is_shared(request) {
        return vec![String::from_utf8_lossy(&request.body).into_owned()];
    }
    let text = |send: CombinedSend| String::from_utf8(BASE64.decode(send.base64).unwrap()).unwrap();
    shared_sends(request).into_iter().map(text).collect()
}

/// Uses each message's text as its ID. It rejects `!` for good, and `?` for now if that shares a request.
fn accept(request: &Request) -> Reply {
    let problem = |code| {
        let problem = Problem::from_code(code, "");
        (problem.status, json!(problem))
    };
    let result = |text: &String| match &**text {
        "!" => problem(ErrorCode::QueueFull),
        "?" if is_shared(request) => problem(ErrorCode::Overloaded),
        _ => (201, json!({ "id": text, "seq": 1, "revision": 7 })),
    };

    let results: Vec<_> = texts(request).iter().map(result).collect();
    if !is_shared(request) {
        return Reply::json(results[0].0, results[0].1.to_string());
    }
    let results: Vec<Value> =
        results.iter().map(|(status, body)| json!({ "status": status, "body": body })).collect();
    Reply::json(200, json!({ "results": results }).to_string())
}

/// Returns the texts of each request, in sorted order.
fn requests(fake: &Fake) -> Vec<String> {
    let mut requests: Vec<_> = fake.seen().iter().map(|request| texts(request).concat()).collect();
    requests.sort();
    requests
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

async fn ids(client: &Coracle, letters: &str) -> String {
    send_each(client, letters).await.into_iter().map(Result::unwrap).collect()
}

#[tokio::test]
async fn sends_share_a_request_only_while_several_are_in_flight() {
    let (fake, client) = start(accept).await;
    assert_eq!(ids(&client, "1234abc").await, "1234abc");
    assert_eq!(requests(&fake), ["1", "2", "3", "4", "abc"]);

    join_all((0..6).map(|_| client.topic("t").publish("x").into_future())).await;
    assert_eq!(fake.lines().last().unwrap(), "POST /v1/topics/t/combined");
}

#[tokio::test]
async fn each_send_has_its_own_result_and_retries() {
    let (fake, client) = start(accept).await;
    let results = send_each(&client, "1234a!?").await;

    assert_eq!(results[4].as_ref().unwrap(), "a");
    assert_eq!(results[5].as_ref().unwrap_err().error_code(), Some(ErrorCode::QueueFull));
    assert_eq!(results[6].as_ref().unwrap(), "?");
    assert_eq!(requests(&fake), ["1", "2", "3", "4", "?", "a!?"]);
}

#[tokio::test]
async fn after_a_failed_shared_request_each_send_is_repeated_with_its_key() {
    let failures: [fn() -> Reply; 3] = [
        || Reply::problem(ErrorCode::TooLarge),
        || Reply::json(200, r#"{"results":[]}"#),
        || Reply::json(200, "not JSON"),
    ];
    let fake = Fake::start(move |request| {
        if !is_shared(request) {
            return accept(request);
        }
        failures[texts(request).len() - 2]()
    })
    .await;
    let client = Coracle::builder().endpoints([&fake.url]).build().unwrap();

    for letters in ["1234!a", "1234!bc", "1234!def"] {
        let before = fake.seen().len();
        let mut results = send_each(&client, letters).await;
        assert_eq!(results.remove(4).unwrap_err().error_code(), Some(ErrorCode::QueueFull));
        assert!(results.iter().all(Result::is_ok), "{results:?}");

        let seen = &fake.seen()[before..];
        for send in shared_sends(seen.iter().find(|request| is_shared(request)).unwrap()) {
            let key = Some(&*send.headers["idempotency-key"]);
            let repeat = seen.iter().find(|request| request.header("idempotency-key") == key).unwrap();
            assert_eq!(BASE64.encode(&repeat.body), send.base64);
        }
    }
}

#[tokio::test]
async fn the_retries_of_a_shared_request_share_requests_too() {
    let mut is_first = true;
    let (fake, client) = start(move |request| match is_shared(request) {
        true if std::mem::take(&mut is_first) => Reply::Cut,
        true => accept(request),
        false => Reply::Hang,
    })
    .await;

    let full = join_all((0..100).map(|_| client.queue("q").send("x").into_future()));
    tokio::select! {
        biased;
        results = send_each(&client, "1234") => panic!("the sends ended: {results:?}"),
        results = full => assert!(results.iter().all(Result::is_ok)),
    }
    assert_eq!(fake.seen().iter().filter(|request| is_shared(request)).count(), 2);
}

#[tokio::test]
async fn a_burst_has_a_bounded_number_of_requests_in_flight() {
    let is_burst = |request: &Request| request.target.starts_with("/v1/queues/q/");
    let (fake, client) =
        start(move |request| if is_burst(request) { Reply::Hang } else { accept(request) }).await;
    let in_flight = || fake.seen().iter().filter(|request| is_burst(request)).count();

    let burst = join_all((0..2_000).map(|_| client.queue("q").send("x").into_future()));
    let later = async {
        wait::until("the first requests arrive", async || in_flight() >= 16).await;
        client.queue("other").send("x").await.unwrap();
    };
    tokio::select! {
        _ = burst => panic!("the sends ended"),
        () = later => assert_eq!(in_flight(), 16),
    }
}

#[tokio::test]
async fn a_full_request_leaves_at_once() {
    for (count, bytes, expected) in [(100, 1, 100), (9, 30_000, 9)] {
        let (fake, client) =
            start(|request| if is_shared(request) { accept(request) } else { Reply::Hang }).await;
        let full = join_all((0..count).map(|_| client.queue("q").send("x".repeat(bytes)).into_future()));
        tokio::select! {
            biased;
            results = send_each(&client, "1234") => panic!("the sends ended: {results:?}"),
            results = full => assert!(results.iter().all(Result::is_ok)),
        }
        assert_eq!(texts(fake.seen().iter().find(|request| is_shared(request)).unwrap()).len(), expected);
    }
}

#[tokio::test]
async fn a_shared_send_keeps_its_options_and_trace() {
    let (fake, client) = start(accept).await;
    let trace = "00-11111111111111111111111111111111-2222222222222222-01";
    let traced = client.with_traceparent(trace.parse().unwrap()).queue("q").send("x").group("a b");
    let (_, sent) = tokio::join!(biased; send_each(&client, "1234a"), traced.into_future());
    sent.unwrap();

    let request = fake.seen().into_iter().find(is_shared).unwrap();
    let sends = shared_sends(&request);
    assert_eq!(request.header("traceparent"), None);
    assert_eq!(sends[0].headers.get("traceparent"), None);
    assert_eq!(sends[1].headers["traceparent"], trace);
    assert_eq!(sends[1].query, "group=a%20b");
}

#[tokio::test]
async fn some_sends_always_travel_alone() {
    let (fake, client) = start(accept).await;
    let queue = client.queue("q");
    let uncombined =
        Coracle::builder().endpoints([&fake.url]).combine_sends(false).build().unwrap().queue("q");
    let sends = |_| {
        [
            queue.send("x").wait(Duration::ZERO),
            queue.send("x".repeat(40_000)),
            queue.send("x").header("a", "1").header("A", "2"),
            uncombined.send("x"),
        ]
    };

    join_all((0..6).flat_map(sends).map(IntoFuture::into_future)).await;
    assert_eq!(fake.seen().len(), 24);
}

#[tokio::test]
async fn an_older_server_gets_single_sends() {
    let (fake, client) =
        start(
            |request| {
                if is_shared(request) { Reply::problem(ErrorCode::RouteNotFound) } else { accept(request) }
            },
        )
        .await;

    assert_eq!(ids(&client, "1234ab").await, "1234ab");
    assert_eq!(ids(&client, "5678cd").await, "5678cd");
    assert_eq!(fake.seen().iter().filter(|request| is_shared(request)).count(), 1);
}

#[tokio::test]
async fn a_dropped_send_is_withdrawn_and_an_unpolled_one_holds_up_no_other() {
    let (fake, client) = start(accept).await;
    let mut sends =
        Vec::from(["1", "2", "3", "4", "a", "b"].map(|text| client.queue("q").send(text).into_future()));
    for send in &mut sends {
        assert!(send.now_or_never().is_none());
    }

    drop(sends.pop());
    assert_eq!(ids(&client, "c").await, "c");
    assert_eq!(requests(&fake), ["1", "2", "3", "4", "ac"]);
}

#[tokio::test]
async fn a_stalled_request_holds_up_no_other_send() {
    let (_fake, client) =
        start(|request| if request.body == b"0" { Reply::Hang } else { accept(request) }).await;
    tokio::select! {
        biased;
        results = send_each(&client, "0") => panic!("the send ended: {results:?}"),
        ids = ids(&client, "abcdef") => assert_eq!(ids, "abcdef"),
    }
}

#[tokio::test]
async fn closing_fails_waiting_sends_without_effect() {
    let (fake, client) = start(|_| Reply::Hang).await;
    let close = async {
        wait::until("the first sends", async || fake.seen().len() == 4).await;
        client.close().await.unwrap();
    };

    let (results, ()) = tokio::join!(send_each(&client, "1234ab"), close);
    let effects: Vec<_> = results.into_iter().map(|result| result.unwrap_err().effect()).collect();
    assert_eq!(effects[..4], [Effect::Unknown; 4]);
    assert_eq!(effects[4..], [Effect::None; 2]);
}

#[tokio::test]
async fn headers_need_not_be_ascii() {
    let server = Fake::start(accept).await;
    let client = Coracle::builder().endpoints([&server.url]).bearer("clé").build().unwrap();
    client.queue("q").send("a").header("who", "é").await.unwrap();

    assert_eq!(server.seen()[0].header("coracle-meta-who"), Some("é"));
    assert_eq!(server.seen()[0].header("authorization"), Some("Bearer clé"));
}
