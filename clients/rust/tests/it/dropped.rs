//! Tests cancelled calls: the client undoes their possible effects, and nothing else.

use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::{Coracle, Error, Instance};
use coracle_test_support::wait;
use futures::FutureExt;

use crate::fake::{Fake, Reply, Request};
use crate::sessions::ID;

const NAME: &str = "coracle-claim";

/// Starts a server that grants every claim and records its name, unless `script` returns another reply.
pub async fn start(mut script: impl FnMut(&Request) -> Option<Reply> + Send + 'static) -> (Fake, Coracle) {
    let server = Fake::start(move |request| {
        script(request).unwrap_or_else(|| match request.header(NAME) {
            Some(name) => granted(request).header(NAME, name),
            None => granted(request),
        })
    })
    .await;
    let client = Coracle::builder().endpoints([&server.url]).build().unwrap();
    (server, client)
}

fn granted(request: &Request) -> Reply {
    let session = format!(r#"{{"id":"{ID}","ttl":"10m","valid_for":"10m","revision":1}}"#);
    let grant = format!(r#"{{"token":811,"session":"{ID}","valid_for":"10m"}}"#);
    let body = match request.target.split('/').nth(2) {
        Some("sessions") => &session,
        Some("services") => {
            r#"{"id":"a","generation":7,"address":"h","weight":100,"status":"passing","liveness":"ttl","registered":"2026-11-22T05:40:11Z"}"#
        }
        Some("queues") => {
            r#"{"items":[{"id":"7-0","receipt":"r","value":"x","content_type":"text/plain","deliveries":1,"sent":"2026-11-22T05:40:11Z"}],"revision":9}"#
        }
        _ => &grant,
    };
    Reply::json(200, body)
}

/// Waits for the first request whose request line contains the given text.
async fn request(server: &Fake, part: &str) -> Request {
    let find = || server.seen().into_iter().find(|request| request.line().contains(part));
    wait::until(part, async || find().is_some()).await;
    find().unwrap()
}

/// Drops a call once its request has arrived, and returns its claim name.
async fn give_up(server: &Fake, part: &str, call: impl Future) -> String {
    tokio::select! {
        _ = call => panic!("it is not answered"),
        asked = request(server, part) => asked.header(NAME).unwrap().to_owned(),
    }
}

#[tokio::test]
async fn dropped_claim_is_released_by_its_name() {
    let (server, client) = start(|request| request.target.contains("wait=").then_some(Reply::Hang)).await;
    let session = client.session().open().await.unwrap();
    let wait = Duration::from_mins(1);
    let one = give_up(&server, "/acquire", client.lock("x").session(&session).acquire()).await;
    let entry = give_up(&server, "/enter", client.barrier("b").enter("w").wait(wait).wait_for_all()).await;
    let locks = serde_json::from_str(r#"{"items":[{"name":"y"},{"name":"z"}]}"#).unwrap();
    let both = give_up(&server, "/locks?", client.locks().acquire_all(session.id(), &locks, wait)).await;
    assert_ne!(one, both);
    for (ending, name) in
        [("x/release", &one), ("b/leave", &entry), ("y/release", &both), ("z/release", &both)]
    {
        assert_eq!(request(&server, ending).await.header(NAME), Some(name.as_str()));
    }
}

#[tokio::test]
async fn a_registration_that_is_dropped_in_a_panic_has_failed() {
    let (server, client) = start(|_| None).await;
    let registration = client.service("s").register(Instance::new("h", 80).id("a")).await.unwrap();
    let serve = async move {
        let _registration = registration;
        panic!("the service has crashed");
    };
    tokio::spawn(serve).await.unwrap_err();
    request(&server, "DELETE /v1/services/s/instances/a?generation=7&failed=true").await;
}

#[tokio::test]
async fn rejected_claim_is_not_released() {
    let (server, client) =
        start(|request| request.target.contains("/acquire").then(|| Reply::problem(ErrorCode::LockHeld)))
            .await;
    let session = client.session().open().await.unwrap();
    for _ in 0..2 {
        client.lock("x").session(&session).acquire().await.unwrap_err();
    }
    assert!(!server.lines().iter().any(|line| line.contains("/release")));
}

#[tokio::test]
async fn dropped_release_completes_before_the_next_claim() {
    let mut cuts = 0..2;
    let (server, client) = start(move |request| {
        (request.target.contains("/release") && cuts.next().is_some()).then_some(Reply::Cut)
    })
    .await;
    let session = client.session().open().await.unwrap();
    let lock = client.lock("x").session(&session);
    assert!(lock.clone().acquire().await.unwrap().release().now_or_never().is_none());
    let _again = lock.acquire().await.unwrap();
    let lines = server.lines();
    assert!(lines[2..5].iter().all(|line| line.contains("/release")), "{lines:?}");
}

#[tokio::test]
async fn a_release_reports_a_loss_without_waiting_for_its_session_to_close() {
    for code in [ErrorCode::NotHolder, ErrorCode::SessionExpired] {
        let (server, client) = start(move |request| {
            let release = request.target.contains("/release").then(|| Reply::problem(code));
            release.or_else(|| (request.method == "DELETE").then_some(Reply::Hang))
        })
        .await;
        let guard = client.lock("x").acquire().await.unwrap();

        let released = tokio::time::timeout(Duration::from_secs(5), guard.release()).await;
        assert!(matches!(released, Ok(Err(Error::ClaimLost { .. }))), "{released:?}");
        request(&server, "DELETE /v1/sessions").await;
    }
}

#[tokio::test]
async fn dropped_call_releases_its_resource_when_the_response_arrives() {
    let (server, client) = start(|_| None).await;
    assert!(client.session().open().now_or_never().is_none());
    request(&server, &format!("DELETE /v1/sessions/{ID}")).await;
    assert!(client.service("s").register(Instance::new("h", 80).id("a")).now_or_never().is_none());
    request(&server, "DELETE /v1/services/s/instances/a?generation=7").await;
    assert!(client.queue("q").receive().into_future().now_or_never().is_none());
    assert_eq!(request(&server, "/nack?delay=0s&count=false").await.body, br#"{"receipts":["r"]}"#);
}

#[tokio::test]
async fn calls_that_can_be_undone_are_send_and_sync() {
    fn shareable(_: impl Future + Send + Sync) {}
    let (_server, client) = start(|_| None).await;
    shareable(client.session().open());
    shareable(client.lock("x").acquire());
    shareable(client.service("s").register(Instance::new("h", 80)));
}
