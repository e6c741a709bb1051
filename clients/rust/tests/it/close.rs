//! Tests that closing a client completes the releases that run at the same time.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use coracle_client::{Error, Instance, LossReason};
use coracle_test_support::wait;
use futures::FutureExt;

use crate::dropped::start;
use crate::fake::{Fake, Reply};

fn count(server: &Fake, part: &str) -> usize {
    server.lines().iter().filter(|line| line.contains(part)).count()
}

#[tokio::test]
async fn close_waits_for_a_session_that_is_closing() {
    let (server, client) = start(|_| None).await;
    let session = client.session().open().await.unwrap();
    let (ended, closed) = tokio::join!(session.close(), client.close());
    ended.and(closed).unwrap();
    assert_eq!(count(&server, "DELETE /v1/sessions/"), 1);
}

#[tokio::test]
async fn close_waits_for_a_deregistration() {
    let (server, client) = start(|_| None).await;
    let registration = client.service("web").register(Instance::new("h", 80).id("a")).await.unwrap();
    let (ended, closed) = tokio::join!(registration.deregister(), client.close());
    ended.and(closed).unwrap();
    assert_eq!(count(&server, "DELETE /v1/services/web/instances/a"), 1);
}

#[tokio::test]
async fn a_job_that_is_dropped_during_close_is_requeued() {
    let message = r#"{"items":[{"id":"7-0","receipt":"r","value":"x","content_type":"text/plain","deliveries":1,
        "sent":"2026-11-22T05:40:11Z","since":"2026-11-22T05:40:11Z","until":"2026-11-22T06:40:11Z"}],"revision":9}"#;
    let (server, client) =
        start(move |request| request.target.contains("/receive").then(|| Reply::json(200, message))).await;
    let jobs = client.queue("mail").receive().await.unwrap();
    let mut closing = pin!(client.close());
    assert!(closing.as_mut().now_or_never().is_none());
    drop(jobs);
    closing.await.unwrap();
    assert_eq!(count(&server, "/nack?delay=0s&count=false"), 1);
}

#[tokio::test]
async fn close_releases_a_claim_only_after_its_block_is_dropped() {
    let (server, client) = start(|_| None).await;
    let guard = client.lock("x").acquire().await.unwrap();
    let mut block = pin!(guard.run(|_| pending::<Result<(), Error>>()));
    assert!(block.as_mut().now_or_never().is_none());
    let mut closing = pin!(client.close());
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut closing).await.is_err());
    assert_eq!(count(&server, "DELETE"), 0);
    assert!(matches!(block.await, Err(Error::ClaimLost { reason: LossReason::Closed, .. })));
    closing.await.unwrap();
    assert_eq!(count(&server, "DELETE /v1/sessions/"), 1);
}

#[tokio::test]
async fn close_fails_and_keeps_the_claim_if_its_block_does_not_stop() {
    let (server, client) = start(|_| None).await;
    let guard = client.lock("x").acquire().await.unwrap();
    let mut block = pin!(guard.run(|_| pending::<Result<(), Error>>()));
    assert!(block.as_mut().now_or_never().is_none());
    let error = client.with_deadline(Duration::from_millis(300)).close().await.unwrap_err();
    assert!(error.to_string().contains("will expire"), "{error}");
    assert_eq!(count(&server, "DELETE") + count(&server, "/release"), 0);
}

#[tokio::test]
async fn a_block_can_close_its_own_client() {
    let (server, client) = start(|_| None).await;
    let guard = client.lock("x").acquire().await.unwrap();
    let result = guard.run(|_| client.close()).await;
    assert!(matches!(result, Err(Error::ClaimLost { reason: LossReason::Closed, .. })));
    wait::until("the session is closed", async || count(&server, "DELETE /v1/sessions/") == 1).await;
}
