//! Tests what the conformance suite cannot show of a worker: panics, dropped futures and permanent errors.

use std::future::{Ready, pending};
use std::pin::pin;
use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::{Coracle, Error, JobFeed, LossReason, Nack, Postpone, Queue};
use coracle_test_support::wait;
use serde_json::json;
use tokio::sync::Notify;

use crate::fake::{Fake, Reply};

pub const MESSAGE: &str = r#"{"items":[{"id":"7-0","receipt":"r1:7-0.9","value":"hello","content_type":"text/plain",
    "deliveries":3,"sent":"2026-11-22T05:40:11Z","valid_for":"30s"}],"revision":9}"#;

pub const SESSION: &str = r#"{"id":"7587d8aa00000001","ttl":"45s","valid_for":"45s","revision":1}"#;

/// Starts a server with one message in its queue. Later receives get `then`, except the repeat of a cancelled one.
async fn one_message(then: fn() -> Reply) -> (Fake, Queue) {
    let mut message = Some(Reply::json(200, MESSAGE));
    let fake = Fake::start(move |request| match request.method.as_str() {
        "GET" => Reply::problem(ErrorCode::QueueNotFound),
        _ if request.target == "/v1/sessions" => Reply::json(201, SESSION),
        _ if request.target.contains("wait=0s") => Reply::json(200, r#"{"items":[],"revision":9}"#),
        _ if request.target.contains("/receive") => message.take().unwrap_or_else(then),
        _ => Reply::json(200, r#"{"items":[{"receipt":"r1:7-0.9","ok":true}],"revision":9}"#),
    })
    .await;
    let queue = Coracle::builder().endpoints([&fake.url]).build().unwrap().queue("mail");
    (fake, queue)
}

fn denied() -> Reply {
    Reply::problem(ErrorCode::PermissionDenied)
}

/// Returns the acks and nacks that the server has seen.
fn settled(fake: &Fake) -> Vec<String> {
    let targets = fake.seen().into_iter().map(|request| request.target.replace("/v1/queues/mail/", ""));
    targets.filter(|target| target.starts_with("ack") || target.starts_with("nack")).collect()
}

#[tokio::test]
async fn the_stopped_jobs_of_a_feed_are_requeued_together() {
    let (fake, queue) = one_message(|| Reply::json(200, MESSAGE.replace("7-0", "8-0"))).await;
    let feed = JobFeed::start(queue.clone(), queue.worker()).await.unwrap();
    let first = feed.receive(1, Duration::ZERO).await.unwrap().remove(0);
    let second = feed.receive(1, Duration::ZERO).await.unwrap().remove(0);

    let stop = Nack { uncounted: true, reason: Some(JobFeed::STOPPED.into()), ..Nack::default() };
    tokio::try_join!(first.settle(Some(&stop)), second.settle(Some(&stop))).unwrap();

    assert_eq!(settled(&fake).len(), 1);
}

#[tokio::test]
async fn a_stalled_request_does_not_keep_a_stopping_feed_from_settling_other_jobs() {
    let stop = Nack { uncounted: true, reason: Some(JobFeed::STOPPED.into()), ..Nack::default() };
    for nack in [None, Some(&stop)] {
        let mut ids = ["7-0", "8-0"].into_iter();
        let fake = Fake::start(move |request| match request.method.as_str() {
            "GET" => Reply::problem(ErrorCode::QueueNotFound),
            _ if request.target == "/v1/sessions" => Reply::json(201, SESSION),
            _ if request.target.contains("/receive") => {
                Reply::json(200, MESSAGE.replace("7-0", ids.next().unwrap()))
            }
            _ if String::from_utf8_lossy(&request.body).contains("7-0") => Reply::Hang,
            _ => Reply::json(200, "{}"),
        })
        .await;
        let queue = Coracle::builder().endpoints([&fake.url]).build().unwrap().queue("mail");
        let feed = JobFeed::start(queue.clone(), queue.worker()).await.unwrap();
        let stalled = feed.receive(1, Duration::ZERO).await.unwrap().remove(0);
        let other = feed.receive(1, Duration::ZERO).await.unwrap().remove(0);
        feed.send_acks_separately();

        let settle_other = async {
            wait::until("the stalled request", async || !settled(&fake).is_empty()).await;
            other.settle(nack).await.unwrap();
        };
        tokio::select! {
            biased;
            result = stalled.settle(nack) => panic!("the stalled request ended first: {result:?}"),
            () = settle_other => {}
        }
        assert_eq!(settled(&fake).len(), 2);
    }
}

/// Returns the reason of the only nack, after checking that it has the backoff of the third delivery.
fn reason_of_counted_nack(fake: &Fake) -> String {
    let [nack] = &settled(fake)[..] else { panic!("{:?}", settled(fake)) };
    let (delay, reason) = nack.strip_prefix("nack?delay=").unwrap().split_once("s&reason=").unwrap();
    assert!((2.6..=4.0).contains(&delay.parse::<f64>().unwrap()), "{nack}");
    reason.to_owned()
}

#[tokio::test]
async fn a_panic_is_a_counted_failure() {
    let expected = "the%20handler%20panicked";
    let (fake, queue) = one_message(denied).await;
    let stopped = queue.worker().run(async |_| -> Result<(), Error> { panic!("in the future") }).await;
    assert_eq!(stopped.unwrap_err().error_code(), Some(ErrorCode::PermissionDenied));
    assert_eq!(reason_of_counted_nack(&fake), expected);

    let (fake, queue) = one_message(denied).await;
    queue.worker().run(|_| -> Ready<Result<(), Error>> { panic!("before it") }).await.unwrap_err();
    assert_eq!(reason_of_counted_nack(&fake), expected);
}

#[tokio::test]
async fn a_long_error_is_cut_to_one_line_of_whole_characters() {
    let (fake, queue) = one_message(denied).await;
    queue.worker().run(async |_| Err(format!("a\nb{}", "é".repeat(600)))).await.unwrap_err();
    assert_eq!(reason_of_counted_nack(&fake), format!("a%20b{}", "%C3%A9".repeat(254)));
}

#[tokio::test]
async fn a_permanent_error_lets_running_handlers_finish() {
    let (fake, queue) = one_message(denied).await;
    let receives = || fake.lines().iter().filter(|line| line.contains("/receive")).count();
    let handler = async |_| {
        wait::until("the second receive", async || receives() == 2).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok::<_, Error>(())
    };
    let stopped = queue.worker().concurrency(2).run(handler).await;
    assert_eq!(stopped.unwrap_err().error_code(), Some(ErrorCode::PermissionDenied));
    assert_eq!(settled(&fake), ["ack"]);
}

#[tokio::test]
async fn a_cancelled_handler_requeues_its_message_uncounted() {
    let expected = ["nack?delay=0s&count=false"];
    let started = Notify::new();
    let handler = |_| {
        started.notify_one();
        pending::<Result<(), Error>>()
    };
    let (fake, queue) = one_message(denied).await;
    queue.worker().grace(Duration::ZERO).run_until(started.notified(), handler).await.unwrap();
    assert_eq!(settled(&fake), expected);

    let (fake, queue) = one_message(denied).await;
    tokio::select! {
        result = queue.worker().run(handler) => panic!("the worker ended: {result:?}"),
        () = started.notified() => {}
    }
    wait::until("the requeue", async || settled(&fake) == expected).await;
}

#[tokio::test]
async fn a_dropped_worker_closes_its_session_only_after_its_acknowledgement() {
    let attached = MESSAGE.replace(r#""revision""#, r#""session":"7587d8aa00000001","revision""#);
    let mut message = Some(Reply::json(200, &attached));
    let mut failed_acks = 0;
    let fake = Fake::start(move |request| match request.target.rsplit('/').next().unwrap() {
        "mail" => Reply::problem(ErrorCode::QueueNotFound),
        "sessions" => Reply::json(201, SESSION),
        "ack" if failed_acks < 3 => {
            failed_acks += 1;
            Reply::problem(ErrorCode::Overloaded)
        }
        action if action.starts_with("receive") => message.take().unwrap_or(Reply::Hang),
        _ => Reply::json(200, "{}"),
    })
    .await;
    let queue = Coracle::builder().endpoints([&fake.url]).build().unwrap().queue("mail");
    tokio::select! {
        result = queue.worker().run(async |_| Ok::<_, Error>(())) => panic!("the worker ended: {result:?}"),
        () = wait::until("the first ack", async || fake.lines().iter().any(|line| line.contains("acks="))) => {}
    }
    wait::until("the close", async || fake.lines().iter().any(|line| line.starts_with("DELETE"))).await;
    assert_eq!(settled(&fake), ["ack"; 4]);
    assert_eq!(fake.last_call(), "DELETE /v1/sessions/7587d8aa00000001");
}

#[tokio::test]
async fn a_worker_receives_without_a_session_while_the_quota_is_full() {
    let fake = Fake::start(|request| match request.target.as_str() {
        "/v1/queues/mail" => Reply::problem(ErrorCode::QueueNotFound),
        "/v1/sessions" => Reply::problem(ErrorCode::QuotaExceeded),
        _ => denied(),
    })
    .await;
    let queue = Coracle::builder().endpoints([&fake.url]).build().unwrap().queue("mail");
    queue.worker().run(async |_| Ok::<_, Error>(())).await.unwrap_err();
    assert_eq!(fake.lines().last().unwrap(), "POST /v1/queues/mail/receive?max=1&visibility=30s&wait=20s");
}

#[tokio::test]
async fn zero_concurrency_is_an_error() {
    let (_fake, queue) = one_message(denied).await;
    let stopped = queue.worker().concurrency(0).run(async |_| Ok::<_, Error>(())).await;
    assert!(matches!(stopped, Err(Error::Invalid(_))), "{stopped:?}");
}

#[tokio::test]
async fn close_requeues_the_messages_of_a_worker_that_is_no_longer_polled() {
    // With a second slot, a receive is also in flight.
    for concurrency in [1, 2] {
        let (fake, _) = one_message(|| Reply::Hang).await;
        let client = Coracle::builder().endpoints([&fake.url]).build().unwrap();
        let started = Notify::new();
        let mut worker = pin!(client.queue("mail").worker().concurrency(concurrency).run(|_| {
            started.notify_one();
            pending::<Result<(), Error>>()
        }));
        let is_busy = async {
            started.notified().await;
            let receives = || fake.lines().iter().filter(|line| line.contains("/receive")).count();
            wait::until("the receives", async || receives() == concurrency).await;
        };
        tokio::select! {
            result = &mut worker => panic!("the worker ended: {result:?}"),
            () = is_busy => {}
        }
        client.close().await.unwrap();
        assert_eq!(settled(&fake), ["nack?delay=0s&count=false"]);
        assert!(matches!(worker.await, Err(Error::Closed { .. })));
    }
}

#[tokio::test]
async fn each_delivery_of_a_receive_is_lost_by_itself() {
    let item = |receipt| json!({ "id": receipt, "receipt": receipt, "value": "x", "deliveries": 1, "sent": "2026-11-22T05:40:11Z" });
    let mut messages = Some(json!({ "items": [item("a"), item("b")], "revision": 9 }).to_string());
    let mut renewal =
        Some(r#"{"items":[{"receipt":"a","ok":false},{"receipt":"b","ok":true}],"revision":9}"#);
    let fake = Fake::start(move |request| match request.target.rsplit('/').next().unwrap() {
        "mail" => Reply::problem(ErrorCode::QueueNotFound),
        "sessions" => Reply::problem(ErrorCode::QuotaExceeded),
        action if action.starts_with("receive") => {
            messages.take().map_or(Reply::Hang, |it| Reply::json(200, it))
        }
        _ => renewal.take().map_or(Reply::Hang, |it| Reply::json(200, it)),
    })
    .await;

    let (report, mut losses) = tokio::sync::mpsc::unbounded_channel();
    let queue = Coracle::builder().endpoints([&fake.url]).build().unwrap().queue("mail");
    let worker = queue.worker().concurrency(2).visibility(Duration::from_secs(3)).on_error(move |error| {
        if let Error::ClaimLost { reason, .. } = error {
            report.send(*reason).unwrap();
        }
    });
    let stop = async {
        assert_eq!(losses.recv().await, Some(LossReason::Expired));
        assert_eq!(losses.recv().await, Some(LossReason::OutOfTime));
    };
    let run = worker.run_until(stop, |_| pending::<Result<(), Error>>());
    tokio::time::timeout(Duration::from_mins(1), run).await.unwrap().unwrap();
    assert_eq!(settled(&fake), Vec::<String>::new());
}

#[tokio::test]
async fn a_postponed_job_is_requeued_uncounted() {
    let (fake, queue) = one_message(denied).await;
    let postpone = Postpone::by(Duration::from_secs(7));
    queue.worker().run(async |_| Err(format!("not yet: {postpone}"))).await.unwrap_err();

    let settled = settled(&fake);
    assert_eq!(settled.len(), 1);
    assert!(settled[0].starts_with("nack?delay=7s&count=false"), "{settled:?}");
}
