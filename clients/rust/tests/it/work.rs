//! Tests queue workers: long waits, lost responses, and renewed and lost deliveries.

use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::{Coracle, Job, LossReason, Nack};
use coracle_test_support::wait::{self, TIMEOUT};

use crate::fake::{Fake, Reply, Request, nobody};

fn client(endpoints: &[&str]) -> Coracle {
    Coracle::builder()
        .endpoints(endpoints.iter().copied())
        .deadline(Duration::from_secs(5))
        .attempt_timeout(Duration::from_millis(500))
        .build()
        .unwrap()
}

/// Returns a response with one message that has these additional JSON fields.
fn received(delivery: &str) -> Reply {
    let message = r#""id":"7-0","receipt":"r1:7-0.9","value":"hello","content_type":"text/plain; charset=utf-8","deliveries":1,"sent":"2026-11-22T05:40:11Z""#;
    Reply::json(200, format!(r#"{{"items":[{{{message}{delivery}}}],"revision":9}}"#))
}

fn nothing() -> Reply {
    Reply::json(200, r#"{"items":[],"revision":9}"#)
}

fn settled(ok: bool) -> Reply {
    Reply::json(
        200,
        format!(r#"{{"items":[{{"receipt":"r1:7-0.9","ok":{ok}}}],"visibility":"3s","revision":9}}"#),
    )
}

/// A delivery with a visibility timeout of three seconds, by the server's clock.
const THREE_SECONDS: &str = r#","since":"2026-11-22T05:40:11Z","until":"2026-11-22T05:40:14Z""#;

/// Scripts a server: receives are answered in order, `renew` answers renewals, and everything else succeeds.
fn queue(
    receives: Vec<Reply>,
    mut renew: impl FnMut() -> Reply + Send + 'static,
) -> impl FnMut(&Request) -> Reply + Send + 'static {
    let mut receives = receives.into_iter();
    move |request| {
        let path = request.target.split('?').next().unwrap_or_default();
        match path.rsplit('/').next() {
            Some("receive") => receives.next().unwrap_or_else(nothing),
            Some("renew") => renew(),
            _ => settled(true),
        }
    }
}

async fn one_job(client: &Coracle) -> Job {
    client.queue("mail").receive().await.unwrap().pop().expect("a message")
}

fn keys(server: &Fake) -> Vec<String> {
    server.seen().iter().map(|request| request.header("idempotency-key").unwrap().to_owned()).collect()
}

#[tokio::test]
async fn receive_is_retried_with_the_same_key_after_a_lost_response() {
    let server = Fake::start(queue(vec![Reply::Cut, received("")], || settled(true))).await;
    let dead = nobody();
    let job = one_job(&client(&[&server.url, &dead])).await;
    assert_eq!((job.bytes(), job.receipt()), (&b"hello"[..], "r1:7-0.9"));
    let keys = keys(&server);
    assert_eq!((keys.len(), &keys[0]), (2, &keys[1]), "the messages of the lost answer, not the next ones");
    job.ack().await.unwrap();
    assert_eq!(server.lines().last().unwrap(), "POST /v1/queues/mail/ack");
    assert_eq!(server.seen().last().unwrap().body, br#"{"receipts":["r1:7-0.9"]}"#);
}

#[tokio::test]
async fn receive_polls_until_a_message_arrives() {
    let server = Fake::start(queue(
        vec![nothing(), Reply::problem(ErrorCode::ShuttingDown), nothing(), received("")],
        || settled(true),
    ))
    .await;
    let jobs = client(&[&server.url]).queue("mail").receive().max(10).wait(Duration::MAX).await.unwrap();
    assert_eq!(jobs.len(), 1);
    assert_eq!(server.lines(), vec!["POST /v1/queues/mail/receive?max=10&wait=20s"; 4]);
    let keys = keys(&server);
    assert_eq!(keys[1], keys[2], "asked elsewhere, it is the same request");
    assert_ne!(keys[0], keys[1], "after an answer it is another");
    assert_ne!(keys[2], keys[3], "after an answer it is another");
}

#[tokio::test]
async fn receive_that_times_out_is_no_error() {
    let server = Fake::start(queue(Vec::new(), || settled(true))).await;
    let client = client(&[&server.url]);
    assert!(client.queue("mail").receive().await.unwrap().is_empty());
    assert!(client.queue("mail").receive().wait(Duration::from_millis(50)).await.unwrap().is_empty());
    assert!(!server.lines()[0].contains("wait="));
}

#[tokio::test]
async fn delivery_is_renewed_by_the_queues_visibility_timeout() {
    let server = Fake::start(queue(vec![received(THREE_SECONDS)], || settled(true))).await;
    let job = one_job(&client(&[&server.url])).await;
    // The queue's visibility timeout is three seconds. Assuming the default of 30 seconds would renew too late.
    wait::until("it is renewed", async || {
        server.lines().iter().any(|line| line == "POST /v1/queues/mail/renew")
    })
    .await;
    job.ack().await.unwrap();
}

#[tokio::test]
async fn settled_or_dropped_delivery_is_no_longer_renewed() {
    let server =
        Fake::start(queue(vec![received(THREE_SECONDS), received(THREE_SECONDS)], || settled(true))).await;
    let client = client(&[&server.url]);
    one_job(&client).await.nack(&Nack { uncounted: true, ..Nack::default() }).await.unwrap();
    drop(one_job(&client).await);
    tokio::time::sleep(Duration::from_millis(1500)).await;
    let lines = server.lines();
    assert!(!lines.iter().any(|line| line.contains("/renew")), "{lines:?}");
    assert!(lines.contains(&"POST /v1/queues/mail/nack?count=false".to_owned()), "{lines:?}");
}

#[tokio::test]
async fn delivery_with_a_stale_receipt_is_lost() {
    let stale: [fn() -> Reply; 2] = [|| Reply::problem(ErrorCode::ReceiptStale), || settled(false)];
    for renew in stale {
        let server = Fake::start(queue(vec![received(THREE_SECONDS)], renew)).await;
        let job = one_job(&client(&[&server.url])).await;
        assert_eq!(tokio::time::timeout(TIMEOUT, job.lost()).await, Ok(LossReason::Expired));
    }
}

#[tokio::test]
async fn a_delivery_that_cannot_be_renewed_is_lost_in_time() {
    let start = tokio::time::Instant::now();
    let server = Fake::start(queue(vec![received(THREE_SECONDS)], || Reply::Hang)).await;
    let job = one_job(&client(&[&server.url])).await;
    assert_eq!(tokio::time::timeout(TIMEOUT, job.lost()).await, Ok(LossReason::OutOfTime));
    assert!(start.elapsed() >= Duration::from_secs(3), "not before its time is over");
}

#[tokio::test]
async fn delivery_attached_to_a_session_needs_no_renewal() {
    let server =
        Fake::start(queue(vec![received(r#","session":"7587d8aa00000001""#)], || settled(true))).await;
    let session = "7587d8aa00000001".parse().unwrap();
    let jobs = client(&[&server.url]).queue("mail").receive().session(session).await.unwrap();
    assert_eq!(server.lines(), ["POST /v1/queues/mail/receive?max=1&session=7587d8aa00000001"]);
    tokio::select! {
        reason = jobs[0].lost() => panic!("{reason}"),
        () = tokio::time::sleep(Duration::from_millis(50)) => {}
    }
}

#[tokio::test]
async fn replayed_delivery_is_renewed_before_it_is_returned() {
    for (ok, jobs) in [(true, 1), (false, 0)] {
        let repeated = received(THREE_SECONDS).header("idempotency-replayed", "true");
        let server = Fake::start(queue(vec![repeated], move || settled(ok))).await;
        assert_eq!(client(&[&server.url]).queue("mail").receive().await.unwrap().len(), jobs);
        assert_eq!(server.lines()[1], "POST /v1/queues/mail/renew?visibility=3s");
    }
}

#[tokio::test]
async fn late_delivery_is_renewed_first_unless_the_server_reports_its_validity() {
    for (answer, requests) in
        [(received(THREE_SECONDS).header("coracle-waited", "19s"), 1), (received(THREE_SECONDS), 2)]
    {
        let mut script = queue(vec![answer], || settled(true));
        let server = Fake::start(move |request| {
            if request.target.contains("/receive") {
                crate::fake::block_for(Duration::from_secs(1));
            }
            script(request)
        })
        .await;
        let jobs = client(&[&server.url]).queue("mail").receive().wait(TIMEOUT).await.unwrap();
        assert_eq!((jobs.len(), server.lines().len()), (1, requests));
    }
}

#[tokio::test]
async fn a_long_nack_reason_is_truncated() {
    let server = Fake::start(queue(vec![received("")], || settled(true))).await;
    let job = one_job(&client(&[&server.url])).await;
    job.nack(&Nack { reason: Some("€".repeat(200)), ..Nack::default() }).await.unwrap();
    let nack = server.lines().into_iter().find(|line| line.contains("/nack")).unwrap();
    assert!(nack.ends_with(&format!("reason={}", "%E2%82%AC".repeat(170))), "{nack}");
}

#[tokio::test]
async fn a_redrive_of_no_ids_is_not_sent() {
    let server = Fake::start(|_| Reply::json(200, r#"{"count":7,"revision":9}"#)).await;
    let error = client(&[&server.url]).queue("mail").redrive_ids(&[] as &[&str], None).await.unwrap_err();
    assert!(matches!(error, coracle_client::Error::Invalid(_)), "{error}");
}

#[tokio::test]
async fn a_search_continues_after_an_empty_page() {
    let found = r#"{"id":"7-0","value":"x","sent":"2026-11-22T05:40:11Z"}"#;
    let server = Fake::start(move |request| {
        let items = if request.target.contains("cursor=") { found } else { "" };
        Reply::json(200, format!(r#"{{"items":[{items}],"next_cursor":"c","revision":9}}"#))
    })
    .await;
    let messages = client(&[&server.url]).queue("mail").search().contains("x").limit(1).await.unwrap();
    assert_eq!(messages.iter().map(|it| &*it.message.id).collect::<Vec<_>>(), ["7-0"]);
}

#[tokio::test]
async fn barrier_controls_pass_the_token_of_the_guard() {
    let server = Fake::start(|_| Reply::problem(ErrorCode::QueueNotFound)).await;
    let queue = client(&[&server.url]).queue("q");
    let fence = coracle_client::Fence::new("locks/boss", 7);
    queue.open_with(Some(&fence)).await.unwrap_err();
    queue.release(Some(&fence)).await.unwrap_err();
    queue.signal("go", Some(&fence)).await.unwrap_err();
    queue.break_generation_with("why", None, Some(&fence)).await.unwrap_err();
    let lines = server.lines();
    let calls: Vec<_> = lines.iter().filter_map(|line| Some(line.split_once("/v1/queues/q/")?.1)).collect();
    assert_eq!(
        calls,
        ["open", "open?token=7&now=true", "open?token=7&signal=go", "break?token=7&reason=why"]
    );
}
