//! Tests when a call is retried, on which node, and with which idempotency key.

use std::time::Duration;

use coracle_client::api::{Effect, ErrorCode};
use coracle_client::{Coracle, Error, Fence, WatchUpdate};
use futures::StreamExt;
use tokio::time::Instant;

use crate::fake::{Fake, Reply, Then, nobody};

const PUT: &str = r#"{"key":"a","revision":7,"version":1}"#;

fn client(endpoints: &[&str]) -> Coracle {
    Coracle::builder()
        .endpoints(endpoints.iter().copied())
        .deadline(Duration::from_secs(5))
        .attempt_timeout(Duration::from_millis(500))
        .build()
        .unwrap()
}

/// Answers with the items of `replies` in turn.
fn in_turn(replies: Vec<Reply>) -> impl FnMut(&crate::fake::Request) -> Reply + Send + 'static {
    let mut replies = replies.into_iter();
    move |_| replies.next().expect("no more requests were expected")
}

#[tokio::test]
async fn a_lost_connection_is_retried_with_the_same_key() {
    let server = Fake::start(in_turn(vec![Reply::Cut, Reply::Cut, Reply::json(201, PUT)])).await;
    let put = client(&[&server.url]).kv().put("a", "1").await.unwrap();
    assert_eq!((put.revision, put.version), (7, 1));
    let seen = server.seen();
    assert_eq!(seen.len(), 3);
    let key = seen[0].header("idempotency-key").unwrap();
    assert_eq!(key.len(), 36);
    assert!(seen.iter().all(|request| request.header("idempotency-key") == Some(key)));
    assert!(seen.iter().all(|request| request.body == b"1"));
}

#[tokio::test]
async fn each_call_has_its_own_idempotency_key() {
    let server = Fake::start(in_turn(vec![Reply::json(201, PUT), Reply::json(200, PUT)])).await;
    let kv = client(&[&server.url]).kv();
    kv.put("a", "1").await.unwrap();
    kv.put("a", "1").await.unwrap();
    let seen = server.seen();
    assert_ne!(seen[0].header("idempotency-key"), seen[1].header("idempotency-key"));
}

#[tokio::test]
async fn retry_after_is_honoured() {
    let busy = Reply::problem(ErrorCode::Overloaded).header("retry-after", "1");
    let server = Fake::start(in_turn(vec![busy, Reply::json(201, PUT)])).await;
    let start = Instant::now();
    client(&[&server.url]).kv().put("a", "1").await.unwrap();
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn client_fails_over_and_keeps_the_new_endpoint() {
    let dead = nobody();
    let server = Fake::start(|_| Reply::json(201, PUT)).await;
    let client = client(&[&dead, &server.url]);
    assert_eq!(client.endpoint(), dead);
    client.kv().put("a", "1").await.unwrap();
    assert_eq!(client.endpoint(), server.url);
    client.kv().put("a", "1").await.unwrap();
    assert_eq!(server.seen().len(), 2);
}

#[tokio::test]
async fn client_fails_over_from_a_node_without_a_leader() {
    let lonely = Fake::start(|_| Reply::problem(ErrorCode::NoLeader)).await;
    let server = Fake::start(|_| Reply::json(201, PUT)).await;
    client(&[&lonely.url, &server.url]).kv().put("a", "1").await.unwrap();
    assert_eq!((lonely.seen().len(), server.seen().len()), (1, 1));
    assert_eq!(lonely.seen()[0].header("idempotency-key"), server.seen()[0].header("idempotency-key"));
}

#[tokio::test]
async fn client_fails_over_from_a_silent_node_after_the_attempt_timeout() {
    let silent = Fake::start(|_| Reply::Hang).await;
    let server = Fake::start(|_| Reply::json(201, PUT)).await;
    client(&[&silent.url, &server.url]).kv().put("a", "1").await.unwrap();
    assert_eq!((silent.seen().len(), server.seen().len()), (1, 1));
}

#[tokio::test]
async fn rejections_are_not_retried() {
    for code in [
        ErrorCode::LockHeld,
        ErrorCode::RevisionMismatch,
        ErrorCode::FenceStale,
        ErrorCode::TooLarge,
        ErrorCode::Compacted,
    ] {
        let server = Fake::start(in_turn(vec![Reply::problem(code)])).await;
        let error = client(&[&server.url]).kv().put("a", "1").if_match(41).await.unwrap_err();
        assert_eq!((error.error_code(), error.effect()), (Some(code), Effect::None));
        assert_eq!(server.seen().len(), 1);
        assert_eq!(server.seen()[0].header("if-match"), Some("\"41\""));
    }
}

#[tokio::test]
async fn deadline_ends_retries_and_the_error_reports_the_possible_effect() {
    let short = |endpoint: &str| client(&[endpoint]).with_deadline(Duration::from_millis(700));
    let error = short(&nobody()).kv().put("a", "1").await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { effect: Effect::None, .. }), "{error:?}");

    let server = Fake::start(|_| Reply::Cut).await;
    let error = short(&server.url).kv().put("a", "1").await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { effect: Effect::Unknown, .. }), "{error:?}");

    // The last response reports no effect, but an earlier attempt may have been applied.
    let mut first = true;
    let server = Fake::start(move |_| {
        if std::mem::take(&mut first) { Reply::Cut } else { Reply::problem(ErrorCode::NoLeader) }
    })
    .await;
    let error = short(&server.url).kv().put("a", "1").await.unwrap_err();
    assert_eq!((error.error_code(), error.effect()), (Some(ErrorCode::NoLeader), Effect::Unknown));

    // The last attempt has too little time for a response, so the previous error is reported.
    let mut first = true;
    let slow = move |_: &crate::fake::Request| {
        if std::mem::take(&mut first) { Reply::problem(ErrorCode::NoLeader) } else { Reply::Hang }
    };
    let server = Fake::start(slow).await;
    let client = client(&[&server.url]).with_deadline(Duration::from_millis(400));
    let error = client.kv().get("a").await.unwrap_err();
    assert_eq!(error.error_code(), Some(ErrorCode::NoLeader), "{error:?}");
}

#[tokio::test]
async fn non_idempotent_call_is_not_retried() {
    let server = Fake::start(in_turn(vec![Reply::Cut])).await;
    let id = "7587d8aa00000001".parse().unwrap();
    let error = client(&[&server.url]).sessions().renew(id).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { effect: Effect::Unknown, .. }), "{error:?}");
}

#[tokio::test]
async fn keys_and_values_are_bytes() {
    let server = Fake::start(|request| match request.method.as_str() {
        "GET" => Reply::json(200, "\u{0}x")
            .header("etag", "\"43\"")
            .header("coracle-create-revision", "41")
            .header("coracle-version", "2")
            .header("content-type", "application/octet-stream"),
        _ => Reply::json(201, PUT),
    })
    .await;
    let kv = client(&[&server.url]).kv();
    for key in [&b"a/../b"[..], b"..", b"\xff\0 ?#%2F", b"."] {
        kv.put(key, &b"\xff\xfe\0"[..]).await.unwrap();
    }
    let entry = kv.get("x").await.unwrap().unwrap();
    assert_eq!((entry.mod_revision, entry.create_revision, entry.version), (43, 41, 2));
    assert_eq!(&entry.value.unwrap().bytes[..], b"\0x");
    kv.delete("x").fence(Fence::new("locks/a b", 8)).await.unwrap_err();
    assert_eq!(
        server.lines(),
        [
            "PUT /v1/kv?key=a%2F..%2Fb",
            "PUT /v1/kv?key=..",
            "PUT /v1/kv/%FF%00%20%3F%23%252F",
            "PUT /v1/kv?key=.",
            "GET /v1/kv/x",
            "DELETE /v1/kv/x"
        ]
    );
    assert_eq!(server.seen()[0].body, b"\xff\xfe\0");
    assert_eq!(server.seen()[5].header("if-held"), Some("locks/a%20b; token=8"));
}

#[tokio::test]
async fn a_missing_key_is_no_error() {
    let server = Fake::start(|_| Reply::problem(ErrorCode::KeyNotFound)).await;
    assert_eq!(client(&[&server.url]).kv().get("x").await.unwrap(), None);
}

#[tokio::test]
async fn lists_follow_the_cursor() {
    let page = |key: &str, next: &str| {
        format!(
            r#"{{"items":[{{"key":"{key}","create_revision":1,"mod_revision":1,"version":1}}],"next_cursor":{next},"revision":9}}"#
        )
    };
    let replies = vec![Reply::json(200, page("a", r#""c&1""#)), Reply::json(200, page("b", "null"))];
    let server = Fake::start(in_turn(replies)).await;
    let (entries, _) = client(&[&server.url]).kv().list("x/").keys_only().limit(1).entries().await.unwrap();
    assert_eq!(entries.iter().map(|e| e.key.as_str().unwrap()).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(
        server.lines(),
        [
            "GET /v1/kv?prefix=x%2F&keys_only=true&limit=1",
            "GET /v1/kv?prefix=x%2F&keys_only=true&limit=1&cursor=c%261"
        ]
    );
}

#[tokio::test]
async fn show_only_client_returns_a_curl_command_and_sends_nothing() {
    let client = Coracle::builder().endpoints(["http://h:1"]).show_only(true).build().unwrap();
    let Err(Error::Shown(line)) = client.kv().put("app/color", "blue").await else { panic!() };
    assert_eq!(
        line,
        "curl -X PUT http://h:1/v1/kv/app/color -H 'content-type: text/plain; charset=utf-8' --data-raw blue"
    );
}

/// A cluster clock was ahead, so the cluster has expired idempotency keys up to a time in the client's future.
#[tokio::test]
async fn first_attempt_with_an_expired_idempotency_key_is_retried_with_a_newer_key() {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis();
    let forgotten = u64::try_from(now).unwrap() + 7_200_000;
    let expired = || {
        let mut problem = coracle_client::api::Problem::from_code(ErrorCode::IdempotencyKeyExpired, "");
        let until = coracle_client::api::Instant::from_unix_ms(forgotten).to_string();
        problem.extra.insert("forgotten_until".into(), until.into());
        Reply::json(problem.status, serde_json::to_string(&problem).unwrap())
    };
    let made = |request: &crate::fake::Request| {
        let key = request.header("idempotency-key").unwrap().replace('-', "");
        u64::from_str_radix(&key[..12], 16).unwrap()
    };
    let server = Fake::start(in_turn(vec![
        expired(),
        Reply::json(201, PUT),
        Reply::json(200, PUT),
        Reply::Cut,
        expired(),
    ]))
    .await;
    let client = client(&[&server.url]);
    client.kv().put("a", "1").await.unwrap();
    client.kv().put("a", "1").await.unwrap();
    let seen = server.seen();
    assert!(made(&seen[0]) < forgotten);
    assert!(made(&seen[1]) > forgotten);
    assert!(made(&seen[2]) > forgotten);
    // After an attempt that may have been applied, the effect is unknown.
    let error = client.kv().put("a", "1").await.unwrap_err();
    assert_eq!(error.error_code(), Some(ErrorCode::IdempotencyKeyExpired));
    assert_eq!(server.seen().len(), 5);
}

#[tokio::test]
async fn rejection_before_the_handler_leaves_the_effect_of_a_lost_attempt_unknown() {
    for (code, effect) in
        [(ErrorCode::HostNotAllowed, Effect::Unknown), (ErrorCode::RevisionMismatch, Effect::None)]
    {
        let server = Fake::start(in_turn(vec![Reply::Cut, Reply::problem(code)])).await;
        let error = client(&[&server.url]).kv().put("a", "1").await.unwrap_err();
        assert_eq!((error.error_code(), error.effect()), (Some(code), effect));
    }
}

#[tokio::test]
async fn maximum_duration_is_accepted_by_every_option() {
    let server = Fake::start(|_| Reply::problem(ErrorCode::PermissionDenied)).await;
    let builder = Coracle::builder().endpoints([&server.url]).attempt_timeout(Duration::MAX);
    let client = builder.build().unwrap().with_deadline(Duration::MAX);
    let sent = client.queue("q").send("x").wait(Duration::MAX).await;
    assert_eq!(sent.unwrap_err().error_code(), Some(ErrorCode::PermissionDenied));
    let update = client.events(None).heartbeat(Duration::MAX).start_now().next().await.unwrap();
    assert_eq!(update.unwrap_err().error_code(), Some(ErrorCode::PermissionDenied));
    assert!(server.lines().iter().all(|line| line.contains("=10m")), "{:?}", server.lines());
}

#[tokio::test]
async fn disconnected_watch_does_not_return_to_a_failed_endpoint() {
    let synced =
        Reply::Stream { chunks: vec!["{\"type\":\"synced\",\"revision\":1}\n".into()], then: Then::Cut };
    let dying = Fake::start(in_turn(vec![synced, Reply::Cut])).await;
    let server = Fake::start(|_| Reply::json(201, PUT)).await;
    let client = Coracle::builder().endpoints([&dying.url, &server.url]).build().unwrap();
    let mut watch = client.events(None).start_now();
    assert!(matches!(watch.next().await, Some(Ok(WatchUpdate::Synced { .. }))));
    client.kv().put("a", "1").await.unwrap();
    assert!(matches!(watch.next().await, Some(Ok(WatchUpdate::Reconnecting { .. }))));
    assert_eq!(client.endpoint(), server.url);
}

#[tokio::test]
async fn a_proxys_retry_after_does_not_apply_to_other_endpoints() {
    let proxy = Fake::start(|_| Reply::json(503, "unavailable").header("retry-after", "120")).await;
    let healthy = Fake::start(|_| Reply::json(201, PUT)).await;
    client(&[&proxy.url, &healthy.url]).kv().put("a", "1").await.unwrap();
    client(&[&proxy.url]).kv().put("a", "1").await.unwrap_err();
    assert_eq!(proxy.seen().len(), 2, "the only endpoint is not retried early");
}

#[tokio::test]
async fn later_calls_avoid_an_endpoint_that_returned_html_or_a_redirect() {
    for status in [200, 302, 404] {
        let other =
            Fake::start(move |_| Reply::json(status, "<html>").header("content-type", "text/html")).await;
        let healthy = Fake::start(|_| Reply::json(201, PUT)).await;
        let kv = Coracle::builder().endpoints([&other.url, &healthy.url]).build().unwrap().kv();
        kv.put("a", "1").await.unwrap_err();
        assert_eq!(healthy.seen().len(), 0, "{status}");
        kv.put("a", "1").await.unwrap();
    }
}
