//! Tests of waits that end without a response, and of holds that end with their connection.

use std::task::Poll;
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::claim::{ClaimResult, WaitOptions};
use coracle_app::resources::{lock, session};
use coracle_app::wait::deferred::Deferred;
use coracle_app::{ApiError, App, AppReply, Caller};
use coracle_recipes::lock::{Acquire, Mode};
use coracle_server::Config;
use coracle_store::{Attach, Epoch, Principal, Revision, SessionId};
use coracle_test_support::wait::{self, TIMEOUT};
use tokio::time::Instant;

use crate::support::client::{Client, Frames, request};
use crate::support::server::start;

/// Repeats a request until the response is as expected.
async fn wait_for_body(
    client: &mut Client,
    path: &str,
    wanted: impl Fn(&serde_json::Value) -> bool,
) -> Duration {
    let began = Instant::now();
    wait::until_mut(path, async || {
        let body = client.get(path).await.json();
        if wanted(&body) { Ok(()) } else { Err(body) }
    })
    .await;
    began.elapsed()
}

#[tokio::test]
async fn a_disconnected_caller_leaves_the_wait_queue() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let held = client.post("/v1/locks/door/acquire?ttl=60s", b"").await.json();
    let session = client.post("/v1/sessions?ttl=60s", b"").await.json()["id"].as_str().unwrap().to_owned();
    for who in ["ttl=60s".to_owned(), format!("session={session}")] {
        let mut gone = Client::connect(server.address).await;
        gone.send(&request("POST", &format!("/v1/locks/door/acquire?wait=60s&{who}"), &[], b"")).await;
        wait_for_body(&mut client, "/v1/locks/door", |lock| {
            lock["waiters"].as_array().is_some_and(|w| w.len() == 1)
        })
        .await;
        drop(gone);
        let took = wait_for_body(&mut client, "/v1/locks/door", |lock| {
            lock["waiters"].as_array().is_some_and(Vec::is_empty)
        })
        .await;
        assert!(took < Duration::from_secs(30), "{who} {took:?}");
    }
    // With keep it is the session's place, and stays.
    let mut gone = Client::connect(server.address).await;
    gone.send(&request(
        "POST",
        &format!("/v1/locks/door/acquire?wait=60s&keep=true&session={session}"),
        &[],
        b"",
    ))
    .await;
    wait_for_body(&mut client, "/v1/locks/door", |lock| {
        lock["waiters"].as_array().is_some_and(|w| w.len() == 1)
    })
    .await;
    drop(gone);
    tokio::time::sleep(Duration::from_millis(500)).await;
    let free = format!("/v1/locks/door/release?session={}", held["session"].as_str().unwrap());
    let released = client.post(&free, b"").await.json();
    assert_eq!(released["released_to"][0], session.as_str());
}

#[tokio::test]
#[ignore = "slow tier: waits for real deadlines"]
async fn a_private_claim_is_renewed_while_it_waits() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let held = client.post("/v1/locks/door/acquire?ttl=60s", b"").await.json();
    let mut waiting = Client::connect(server.address).await;
    waiting.send(&request("POST", "/v1/locks/door/acquire?ttl=3s&wait=1m", &[], b"")).await;
    // More than twice its ttl.
    tokio::time::sleep(Duration::from_secs(7)).await;
    let free = format!("/v1/locks/door/release?session={}", held["session"].as_str().unwrap());
    assert_eq!(client.post(&free, b"").await.status, 200);
    let granted = waiting.response(false).await;
    assert_eq!(granted.status, 200, "{}", granted.text());
    assert!(granted.json()["token"].as_u64() > held["token"].as_u64());
    assert_eq!(
        granted.json()["valid_for"].as_str().map(|v| v == "3s" || v.starts_with('2')),
        Some(true),
        "{}",
        granted.text()
    );
    // Answered, it is the caller's to renew: it runs out.
    wait_for_body(&mut client, "/v1/locks/door", |lock| lock["code"] == "lock_not_found").await;
}

#[tokio::test]
async fn a_hold_ends_with_its_connection() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    // The ttl is the grace.
    let mut held = Frames::open(server.address, "POST", "/v1/locks/door/acquire?hold=true&ttl=2s", &[]).await;
    let acquired = held.frame().await;
    assert_eq!(acquired["type"], "acquired");
    for _ in 0..5 {
        assert_eq!(held.frame().await["type"], "held");
    }
    let lock = client.get("/v1/locks/door").await.json();
    assert_eq!(lock["holders"][0]["session"], acquired["session"]);
    drop(held);
    let took = wait_for_body(&mut client, "/v1/locks/door", |lock| lock["code"] == "lock_not_found").await;
    assert!(took > Duration::from_millis(900), "{took:?}");

    // At once, if that is asked for.
    let path = "/v1/locks/door/acquire?hold=true&ttl=60s&on_disconnect=expire";
    let mut held = Frames::open(server.address, "POST", path, &[]).await;
    assert_eq!(held.frame().await["type"], "acquired");
    drop(held);
    let took = wait_for_body(&mut client, "/v1/locks/door", |lock| lock["code"] == "lock_not_found").await;
    assert!(took < Duration::from_secs(30), "{took:?}");

    // A key, a session.
    let path = "/v1/kv/lease?hold=true&ttl=60s&on_disconnect=expire";
    let mut held = Frames::open(server.address, "PUT", path, &[]).await;
    assert_eq!(held.frame().await["type"], "acquired");
    assert_eq!(client.get("/v1/kv/lease").await.status, 200);
    drop(held);
    wait_for_body(&mut client, "/v1/kv?prefix=lease&count_only=true", |count| count["count"] == 0).await;
}

#[tokio::test]
async fn a_lock_passes_from_stream_to_stream() {
    let server = start(|_| {}).await;
    let open = |owner: &str| {
        let path = format!("/v1/locks/door/acquire?hold=true&ttl=30s&on_disconnect=expire&owner={owner}");
        let address = server.address;
        async move { Frames::open(address, "POST", &path, &[]).await }
    };
    let mut ann = open("ann").await;
    let first = ann.frame().await;
    assert_eq!(first["type"], "acquired");
    let mut bob = open("bob").await;
    let waiting = bob.frame().await;
    assert_eq!((&waiting["type"], &waiting["position"]), (&"waiting".into(), &1.into()));
    assert_eq!(waiting["blockers"][0]["owner"], "ann");
    drop(ann);
    let second = bob.next_non_progress().await;
    assert_eq!(second["type"], "acquired");
    assert!(second["token"].as_u64() > first["token"].as_u64());
}

#[tokio::test]
async fn waiting_for_an_unreached_revision_reports_it() {
    let server = start(|config| config.request_timeout = "300ms".parse().unwrap()).await;
    let mut client = Client::connect(server.address).await;
    // On a slow disk the write outlasts its request.
    client.put("/v1/kv/a", b"1").await;
    server.node().wait_revision(Revision(1), Instant::now() + TIMEOUT).await.unwrap();
    for path in ["/v1/kv/a?min_revision=7", "/v1/kv?min_revision=7", "/v1/locks?min_revision=7"] {
        let answer = client.get(path).await;
        let body = answer.json();
        assert_eq!((answer.status, answer.code().as_str()), (503, "not_ready"), "{path}: {body}");
        assert_eq!((&body["min_revision"], &body["newest"]), (&7.into(), &1.into()), "{path}");
    }
    assert_eq!(client.get("/v1/kv/a?min_revision=1").await.status, 200);
}

/// When a large queue is deleted and recreated, its releases are stored in a different place.
#[tokio::test]
async fn a_release_waiter_follows_a_recreated_queue() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let settings =
        |size: u32| format!(r#"{{"kind":"barrier","barrier":{{"size":{size},"delivery":"broadcast"}}}}"#);
    assert_eq!(client.put("/v1/queues/news", settings(100_000).as_bytes()).await.status, 201);
    let many = format!(r#"{{"items":[{}]}}"#, vec![r#"{"value":"x"}"#; 1000].join(","));
    for _ in 0..10 {
        let sent = client.post("/v1/queues/news/messages?batch=true", many.as_bytes()).await;
        assert_eq!(sent.status, 201, "{}", sent.text());
    }
    let mut waiting = Client::connect(server.address).await;
    waiting.send(&request("POST", "/v1/queues/news/receive?wait=1m", &[], b"")).await;
    server.until_parked(1).await;
    assert_eq!(client.call("DELETE", "/v1/queues/news", &[], b"").await.status, 200);
    assert_eq!(client.put("/v1/queues/news", settings(1).as_bytes()).await.status, 201);
    assert_eq!(client.post("/v1/queues/news/messages", b"new").await.status, 201);
    let got = tokio::time::timeout(TIMEOUT, waiting.response(false)).await.expect("it is woken").json();
    assert_eq!(got["items"][0]["value"], "new", "{got}");
}

/// A retry would rejoin the wait queue. Until then, no message is reserved for the receiver.
#[tokio::test]
async fn a_disconnected_receiver_with_an_idempotency_key_blocks_no_message() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let key = [("Idempotency-Key", "one")];
    let path = "/v1/queues/jobs/receive?wait=1m";
    let mut gone = Client::connect(server.address).await;
    gone.send(&request("POST", path, &key, b"")).await;
    wait_for_body(&mut client, "/v1/queues/jobs", |queue| queue["waiting"] == 1).await;
    drop(gone);
    wait_for_body(&mut client, "/v1/queues/jobs", |queue| queue["waiting"] != 1).await;
    client.post("/v1/queues/jobs/messages", b"now").await;
    let got = client.call("POST", path, &key, b"").await.json();
    assert_eq!(got["items"][0]["value"], "now", "{got}");
}

/// A pool counts the instances that match a filter. It may learn of a new one slightly later than the waiters do.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn instance_waiters_return_once_instances_exist() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let mut waiting = Vec::new();
    for _ in 0..300 {
        let mut one = Client::connect(server.address).await;
        one.send(&request("GET", "/v1/services/api?tag=fast&min=2&wait=10m", &[], b"")).await;
        waiting.push(one);
    }
    server.until_parked(300).await;
    let payload = br#"{"address":"10.0.0.1","port":80,"tags":["fast"]}"#;
    for id in ["one", "two"] {
        let path = format!("/v1/services/api/instances/{id}?permanent=true");
        assert_eq!(client.put(&path, payload).await.status, 201);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    for mut one in waiting {
        assert_eq!(one.response(false).await.status, 200);
    }
}

/// A retry first gets its earlier position replayed, and then reads what the session holds now.
#[tokio::test]
async fn a_retry_is_not_given_a_hold_with_other_terms() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for (take, release, terms, other_terms) in [
        ("locks/x/acquire?", "locks/x/release?", "mode=exclusive", "mode=shared"),
        ("semaphores/x/acquire?limit=2&", "semaphores/x/release?", "permits=2", "permits=1"),
        ("elections/x/campaign?", "elections/x/resign?", "priority=1", "priority=0"),
    ] {
        let mut post = async |path: &str| client.post(&format!("/v1/{path}"), b"").await.json();
        let held = post(&format!("{take}ttl=60s&{terms}")).await;
        let opened = post("sessions?ttl=60s").await;
        let holder = held["session"].as_str().unwrap();
        let session = opened["id"].as_str().unwrap();
        let call = format!("{take}session={session}&claim=a&{terms}&wait=10ms&idempotency_key={session}");
        assert_eq!(post(&call).await["position"], 1, "{take}");
        post(&format!("{release}session={holder}")).await;
        assert!(post(&format!("{take}session={session}&claim=b&{other_terms}")).await["token"].is_u64());

        assert_eq!(post(&call).await["code"], "would_deadlock", "{take}");
        post(&format!("{release}session={session}&claim=b")).await;
        assert!(post(&format!("{take}ttl=60s&{terms}")).await["token"].is_u64(), "the retry keeps {take}");
    }
}

/// Regression test: the retry joined the position of a claim on two locks. That claim could then not leave the wait
/// queue, and the session acquired both locks although no client wanted them.
#[tokio::test]
async fn a_single_lock_retry_does_not_keep_a_multi_lock_claim_waiting() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    client.post("/v1/locks/a/acquire?ttl=60s", b"").await;
    let session = client.post("/v1/sessions?ttl=60s", b"").await.json()["id"].as_str().unwrap().to_owned();
    let two = r#"{"name":"a"},{"name":"b"}"#;
    let three = r#"{"name":"a"},{"name":"b"},{"name":"c"}"#;
    let calls = [("/a/acquire", "one", String::new()), ("", "two", format!(r#"{{"items":[{two}]}}"#))].map(
        |(path, name, body)| {
            (format!("/v1/locks{path}?session={session}&claim={name}&wait=10ms&idempotency_key={name}"), body)
        },
    );
    for (path, body) in &calls {
        assert_eq!(client.post(path, body.as_bytes()).await.code(), "lock_held");
    }
    let all = format!("/v1/locks?session={session}&claim=all&keep=true");
    let body = format!(r#"{{"items":[{three}]}}"#);
    assert_eq!(client.post(&all, body.as_bytes()).await.status, 202);
    for (path, body) in &calls {
        assert_eq!(client.post(path, body.as_bytes()).await.code(), "would_deadlock");
    }
}

/// Starts a wait for the lock `door` that advances only when it is polled.
async fn at_the_door(
    app: &App,
    wait_options: WaitOptions,
) -> impl Future<Output = Result<AppReply<ClaimResult<lock::LockClaim>>, ApiError>> + Unpin {
    let caller = Caller::new(Principal("anonymous".into()), Instant::now(), app.deadline());
    let lock = "door".into();
    let mode = Mode::Exclusive;
    let owner = "".into();
    let meta = "".into();
    let attach = wait_options.attach.clone();
    let acquire = Acquire {
        lock,
        mode,
        attach,
        owner,
        meta,
        wait: true,
        reentrant: false,
        convert: false,
        within: None,
    };
    let Ok(Deferred::Pending(answer)) = app.claim(caller, wait_options, lock::LockClaim(acquire)).await
    else {
        panic!("it has to wait")
    };
    answer
}

/// Otherwise the other claim's release would end the hold unexpectedly.
#[tokio::test]
async fn a_departed_waiter_is_not_given_another_claims_grant() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let held = client.post("/v1/locks/door/acquire?ttl=60s", b"").await.json();
    let session = client.post("/v1/sessions?ttl=60s", b"").await.json()["id"].as_str().unwrap().to_owned();

    let app = App::new(server.node().clone(), Config::default());
    let attach = Attach::Session(SessionId(u64::from_str_radix(&session, 16).unwrap()));
    let mut answer = at_the_door(&app, WaitOptions { attach, private: None, wait: None, keep: false }).await;
    // Its time is up: this proposes the withdrawal, whose answer it reads late.
    if let Poll::Ready(answer) = futures::poll!(&mut answer) {
        return assert_eq!(answer.err().map(|fault| fault.code), Some(ErrorCode::LockHeld));
    }
    wait_for_body(&mut client, "/v1/locks/door", |lock| {
        lock["waiters"].as_array().is_some_and(Vec::is_empty)
    })
    .await;
    client.post(&format!("/v1/locks/door/release?session={}", held["session"].as_str().unwrap()), b"").await;
    assert_eq!(
        client.post(&format!("/v1/locks/door/acquire?session={session}&claim=b"), b"").await.status,
        200
    );
    assert_eq!(answer.await.err().map(|fault| fault.code), Some(ErrorCode::LockHeld));
}

/// A stopping node removes its waiters from their wait queues. A waiter that was already granted gets its grant.
#[tokio::test]
async fn a_grant_reported_during_shutdown_is_kept() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let held = client.post("/v1/locks/door/acquire?ttl=60s", b"").await.json();

    let app = App::new(server.node().clone(), Config::default());
    let minute = "1m".parse().unwrap();
    let (attach, private) = session::private(Epoch::FIRST, minute);
    let wait_options = WaitOptions { attach, private: Some(private), wait: Some(minute), keep: false };
    let mut answer = at_the_door(&app, wait_options).await;
    assert!(futures::poll!(&mut answer).is_pending());

    client.post(&format!("/v1/locks/door/release?session={}", held["session"].as_str().unwrap()), b"").await;
    app.drain();
    assert!(matches!(answer.await.unwrap().outcome, ClaimResult::Granted(..)));
    app.undo_tasks_finished().await;
    assert_eq!(client.post("/v1/locks/door/acquire?ttl=60s", b"").await.json()["code"], "lock_held");
}

/// The other parties do not wait for one that has left, so it must not believe that it is inside.
#[tokio::test]
async fn a_retry_after_leaving_a_double_barrier_enters_again() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    client.put("/v1/barriers/b", br#"{"kind":"double","parties":2,"exact":true}"#).await;
    let mut post = async |path: &str| client.post(&format!("/v1/{path}"), b"").await;
    let session = post("sessions?ttl=60s").await.json()["id"].as_str().unwrap().to_owned();
    let call = format!("barriers/b/enter?id=a&session={session}&keep=true&idempotency_key=k");
    assert_eq!(post(&call).await.status, 202);
    assert_eq!(post("barriers/b/enter?id=b&ttl=60s").await.status, 200);
    assert_eq!(post(&call).await.status, 200);
    post("barriers/b/leave?id=a").await;
    assert_eq!(post(&call).await.status, 202);
}

#[tokio::test]
async fn polls_of_sessions_leave_the_slots_of_a_node_to_its_waiters() {
    let server = start(|config| config.max_waiters = 1).await;
    let poll = format!("/v1/sessions/{}?wait=10m", server.session().await);
    let mut polling = Client::connect(server.address).await;
    polling.send(&request("GET", &poll, &[], b"")).await;
    server.until_parked(1).await;
    assert_eq!(server.expect(429, "GET", &poll, "").await.code(), "too_many_waiters");

    server.expect(200, "POST", "/v1/locks/x/acquire?ttl=1h", "").await;
    let waited = server.expect(409, "POST", "/v1/locks/x/acquire?ttl=1h&wait=10ms", "").await;
    assert_eq!(waited.code(), "lock_held");
}

/// A client that is told that its session has expired gives up everything else that it holds.
#[tokio::test]
async fn a_lost_position_is_not_reported_as_session_expiry() {
    let server = start(|config| config.max_waiters = 1).await;
    let mut client = Client::connect(server.address).await;
    let mut post = async |path: &str| client.post(&format!("/v1/{path}"), b"").await;
    post("locks/x/acquire?ttl=60s").await;
    let mut other = Client::connect(server.address).await;
    other.send(&request("POST", "/v1/locks/x/acquire?ttl=60s&wait=60s", &[], b"")).await;
    server.until_parked(1).await;

    let session = post("sessions?ttl=60s").await.json()["id"].as_str().unwrap().to_owned();
    let call = format!("locks/x/acquire?session={session}&keep=true&idempotency_key=k");
    assert_eq!(post(&call).await.status, 202);
    post(&format!("locks/x/release?session={session}")).await;
    assert_eq!(post(&call).await.json()["code"], "lock_held");
}
