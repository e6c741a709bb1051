//! Tests a busy worker, which acknowledges and receives in one request.

use std::pin::pin;
use std::sync::{Arc, Mutex};

use coracle_client::api::ErrorCode;
use coracle_client::{Coracle, Error};
use coracle_test_support::wait;
use serde_json::json;

use crate::fake::{Fake, Reply};

const SESSION: &str = r#"{"id":"7587d8aa00000001","ttl":"45s","valid_for":"45s","revision":1}"#;

/// Returns the response to a receive. Receipts are single letters.
fn received(receipts: &str, acks: &[(&str, bool)]) -> Reply {
    let item = |receipt: char| json!({ "id": receipt, "receipt": receipt, "value": "x", "deliveries": 1, "sent": "2026-11-22T05:40:11Z" });
    let items: Vec<_> = receipts.chars().map(item).collect();
    let acks: Vec<_> = acks.iter().map(|(receipt, ok)| json!({ "receipt": receipt, "ok": ok })).collect();
    Reply::json(200, json!({ "items": items, "acks": acks, "revision": 9 }).to_string())
}

/// Starts a server with these replies to receives. Later ones are denied, and every separate ack is stale.
async fn start(replies: Vec<Reply>) -> (Fake, Coracle) {
    let mut replies = replies.into_iter();
    let fake = Fake::start(move |request| match request.target.rsplit('/').next().unwrap() {
        "q" => Reply::problem(ErrorCode::QueueNotFound),
        "sessions" => Reply::json(201, SESSION),
        "ack" => Reply::problem(ErrorCode::ReceiptStale),
        action if action.starts_with("receive") => {
            replies.next().unwrap_or_else(|| Reply::problem(ErrorCode::PermissionDenied))
        }
        _ => Reply::json(200, "{}"),
    })
    .await;
    let client = Coracle::builder().endpoints([&fake.url]).build().unwrap();
    (fake, client)
}

/// Summarizes the worker's receives and acknowledgements.
fn requests(fake: &Fake) -> Vec<String> {
    let summary = |target: String| {
        let is_shown = |part: &&str| {
            ["receive", "ack", "nack", "max=", "wait=", "keep="].iter().any(|it| part.starts_with(it))
        };
        let parts: Vec<_> =
            target.strip_prefix("/v1/queues/q/")?.split(['?', '&']).filter(is_shown).collect();
        Some(parts.join(" "))
    };
    fake.seen().into_iter().filter_map(|request| summary(request.target)).collect()
}

/// Runs handlers that return at once until a receive is denied. Returns the requests and the reported errors.
async fn work(concurrency: usize, replies: Vec<Reply>) -> (Vec<String>, Vec<Option<ErrorCode>>) {
    let (fake, client) = start(replies).await;
    let errors = Arc::new(Mutex::new(Vec::new()));
    let reported = Arc::clone(&errors);
    let worker = client.queue("q").worker().concurrency(concurrency);
    let worker = worker.on_error(move |error| reported.lock().unwrap().push(error.error_code()));

    let stopped = worker.run(async |_| Ok::<_, Error>(())).await.unwrap_err();
    assert_eq!(stopped.error_code(), Some(ErrorCode::PermissionDenied));
    (requests(&fake), errors.lock().unwrap().clone())
}

const WAIT_FOR_ONE: &str = "receive max=1 keep=true wait=20s";

#[tokio::test]
async fn finished_jobs_are_replaced_in_one_request_and_a_stale_one_is_reported() {
    let replies =
        vec![received("ab", &[]), received("c", &[("a", false), ("b", true)]), received("", &[("c", true)])];
    let (requests, errors) = work(2, replies).await;

    let wait = "receive max=2 keep=true wait=20s";
    assert_eq!(requests, [wait, "receive max=2 acks=a acks=b", "receive max=2 acks=c", wait]);
    assert_eq!(errors, [Some(ErrorCode::ReceiptStale)]);
}

#[tokio::test]
async fn an_overloaded_receive_is_not_retried() {
    let (requests, errors) = work(1, vec![received("a", &[]), Reply::problem(ErrorCode::Overloaded)]).await;
    assert_eq!(requests, [WAIT_FOR_ONE, "receive max=1 acks=a", "ack", WAIT_FOR_ONE]);
    assert_eq!(errors, [Some(ErrorCode::ReceiptStale)]);
}

#[tokio::test]
async fn a_lasting_rejection_keeps_acks_separate() {
    let replies = vec![received("a", &[]), Reply::problem(ErrorCode::InvalidArgument), received("b", &[])];
    let (requests, _) = work(1, replies).await;
    assert_eq!(requests, [WAIT_FOR_ONE, "receive max=1 acks=a", "ack", WAIT_FOR_ONE, "ack", WAIT_FOR_ONE]);
}

#[tokio::test]
async fn an_ack_without_a_result_is_sent_again() {
    let (requests, _) = work(1, vec![received("a", &[]), received("", &[])]).await;
    assert_eq!(requests, [WAIT_FOR_ONE, "receive max=1 acks=a", "ack", WAIT_FOR_ONE]);
}

#[tokio::test]
async fn an_ack_that_may_have_been_applied_is_not_reported_as_stale() {
    let replies = vec![received("a", &[]), Reply::Cut, Reply::problem(ErrorCode::ReplyForgotten)];
    let (requests, errors) = work(1, replies).await;
    assert_eq!(requests[1..4], ["receive max=1 acks=a", "receive max=1 acks=a", "ack"]);
    assert_eq!(errors, [Some(ErrorCode::ReplyForgotten)]);
}

#[tokio::test]
async fn close_sends_the_acks_of_a_worker_that_is_no_longer_polled() {
    let (fake, client) = start(vec![received("a", &[]), Reply::Hang]).await;
    let mut worker = pin!(client.queue("q").worker().run(async |_| Ok::<_, Error>(())));
    tokio::select! {
        result = &mut worker => panic!("the worker ended: {result:?}"),
        () = wait::until("the second receive", async || requests(&fake).len() == 2) => {}
    }

    client.close().await.unwrap();
    assert_eq!(requests(&fake)[2], "ack");
}

#[test]
fn a_runtime_that_shuts_down_sends_the_carried_acks() {
    let runtime =
        || tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let server = runtime();
    let mut replies = vec![Reply::Hang, received("a", &[])];
    let fake = server.block_on(Fake::start_in_real_time(move |request| match request.method.as_str() {
        "GET" => Reply::problem(ErrorCode::QueueNotFound),
        _ if request.target == "/v1/sessions" => Reply::json(201, SESSION),
        _ if request.target.contains("/receive") => replies.pop().unwrap_or(Reply::Hang),
        _ => Reply::json(200, "{}"),
    }));

    // This runtime runs no task after `block_on` has returned.
    let application = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    application.block_on(async {
        let client = Coracle::builder().endpoints([&fake.url]).build().unwrap();
        tokio::select! {
            result = client.queue("q").worker().run(async |_| Ok::<_, Error>(())) => {
                panic!("the worker ended: {result:?}")
            }
            () = wait::until("the second receive", async || requests(&fake).len() == 2) => {}
        }
    });
    drop(application);
    assert!(requests(&fake).contains(&"ack".to_owned()), "{:?}", requests(&fake));
}
