//! Tests that a session expires neither early nor late, releases everything atomically, and never comes back.

use std::time::{Duration, Instant};

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::json;

async fn open(http: &HttpClient, ttl: &str) -> String {
    http.post("/v1/sessions", json!({"ttl": ttl, "on_expire": "delete"}).to_string())
        .expect(201)
        .await
        .string("id")
}

/// Waits until the key is gone, and returns the time.
async fn gone(http: &HttpClient, key: &str, time_limit: Duration) -> Instant {
    wait::within("the key is gone", time_limit, || async {
        let reply = http.get(&format!("/v1/kv/{key}")).send().await?;
        anyhow::ensure!(reply.status == 404, "{reply:?}");
        anyhow::Ok(Instant::now())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn session_expires_on_time_and_atomically() {
    let cluster = Cluster::start(3).await;
    let http = cluster.nodes[0].http();
    let mut frames = http.watch("/v1/events?initial=false").await;
    frames.until("synced", TIMEOUT).await;
    let ttl = Duration::from_secs(4);
    let opened = Instant::now();
    let session = open(http, "4s").await;
    for key in ["a", "b", "c"] {
        http.put(&format!("/v1/kv/s/{key}?session={session}"), "x").expect(201).await;
    }
    http.post(&format!("/v1/locks/l/acquire?session={session}"), "").expect(200).await;
    let mut renewed = opened;
    for node in [1, 2, 0] {
        // After half of the ttl, renew through another node.
        tokio::time::sleep(ttl / 2).await;
        renewed = Instant::now();
        let reply =
            cluster.nodes[node].http().post(&format!("/v1/sessions/{session}/renew"), "").expect(200).await;
        assert_eq!(reply.json()["valid_for"], "4s", "{reply:?}");
        http.get("/v1/kv/s/a").expect(200).await;
    }
    let end = gone(http, "s/a", TIMEOUT).await;
    assert!(end.duration_since(renewed) >= ttl, "early: {:?}", end.duration_since(renewed));
    let change = loop {
        let frame = frames.until("change", TIMEOUT).await;
        if frame["events"]
            .as_array()
            .is_some_and(|events| events.iter().any(|event| event["cause"] == "session_expired"))
        {
            break frame;
        }
    };
    let events = change["events"].as_array().expect("events");
    let received: Vec<String> =
        events.iter().map(|event| format!("{} {}", event["family"], event["op"])).collect();
    assert_eq!(
        received.iter().filter(|received| *received == "\"kv\" \"delete\"").count(),
        3,
        "not in one revision: {change}"
    );
    assert!(received.contains(&"\"locks\" \"expired\"".to_owned()), "{change}");
    assert!(received.contains(&"\"sessions\" \"expired\"".to_owned()), "{change}");
    for node in &cluster.nodes {
        node.http()
            .post(&format!("/v1/sessions/{session}/renew"), "")
            .expect_error(410, "session_expired")
            .await;
        node.http().get(&format!("/v1/sessions/{session}")).expect_error(410, "session_expired").await;
    }
    http.put(&format!("/v1/kv/s/d?session={session}"), "x").expect_error(410, "session_expired").await;
    http.post(&format!("/v1/locks/l/acquire?session={session}"), "")
        .expect_error(410, "session_expired")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_survives_a_leader_change_and_expires_later() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let http = cluster.nodes[(leader + 1) % 3].http().clone();
    let ttl = Duration::from_secs(3);
    let session = open(&http, "3s").await;
    http.put(&format!("/v1/kv/s?session={session}"), "x").expect(201).await;
    let renewed = Instant::now();
    http.post(&format!("/v1/sessions/{session}/renew"), "").expect(200).await;
    cluster.nodes[leader].kill9();
    let end = gone(&http, "s", TIMEOUT).await;
    let lived = end.duration_since(renewed);
    assert!(lived >= ttl, "early: {lived:?}");
    println!("a session of {ttl:?} lived {lived:?} over a leader change");
    cluster.nodes[leader].restart().await;
    let log = cluster.agreed_event_log().await;
    assert_eq!(log.events("kv").filter(|(_, event)| event.op == "delete").count(), 1);
}

/// A client that renews at a third of the ttl, through any available node, never loses its session.
#[tokio::test(flavor = "multi_thread")]
async fn renewed_session_survives_leader_crashes() {
    let mut cluster = Cluster::start(3).await;
    let https = cluster.clients();
    let session = open(&https[0], "6s").await;
    https[0].put(&format!("/v1/kv/kept?session={session}"), "x").expect(201).await;
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let keeper = tokio::spawn({
        let stop = stop.clone();
        let session = session.clone();
        let https = https.clone();
        async move {
            let mut node = 0;
            while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                let call = https[node]
                    .post(&format!("/v1/sessions/{session}/renew"), "")
                    .timeout(Duration::from_secs(2));
                match call.send().await {
                    Ok(reply) if reply.status == 200 => tokio::time::sleep(Duration::from_millis(500)).await,
                    Ok(reply) if reply.status < 500 => panic!("lost: {reply:?}"),
                    _ => node = (node + 1) % 3,
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    });
    for _ in 0..2 {
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill9();
        cluster.leader().await;
        cluster.nodes[leader].restart().await;
    }
    stop.store(true, std::sync::atomic::Ordering::Relaxed);
    keeper.await.expect("the session was kept");
    https[0].get("/v1/kv/kept").expect(200).await;
    let log = cluster.agreed_event_log().await;
    assert!(log.events("kv").all(|(_, event)| event.op == "put"), "it was deleted in between");
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_releases_everything_in_one_revision() {
    let mut cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http().clone();
    let session = open(&http, "1m").await;
    http.put(&format!("/v1/kv/a?session={session}"), "x").expect(201).await;
    http.put(&format!("/v1/kv/b?session={session}"), "x").expect(201).await;
    http.post(&format!("/v1/locks/l/acquire?session={session}"), "").expect(200).await;
    let next = open(&http, "1m").await;
    let waiting =
        http.post(&format!("/v1/locks/l/acquire?session={next}&wait=0&keep=true"), "").expect(202).await;
    assert_eq!(waiting.number("position"), 1);
    let info = http.get(&format!("/v1/sessions/{session}")).expect(200).await.json();
    assert_eq!(info["keys"], json!(["a", "b"]), "{info}");
    assert_eq!(info["holds"][0]["name"], "l", "{info}");
    // A key that a later put detaches from the session survives.
    http.put("/v1/kv/b", "mine").expect(200).await;
    let closed = http.delete(&format!("/v1/sessions/{session}")).expect(200).await;
    http.get("/v1/kv/a").expect_error(404, "key_not_found").await;
    assert_eq!(http.get("/v1/kv/b").expect(200).await.text(), "mine");
    let lock = http.get("/v1/locks/l").expect(200).await.json();
    assert_eq!(
        (&lock["holders"][0]["session"], &lock["holders"][0]["token"]),
        (&json!(next), &json!(closed.number("revision")))
    );
    http.delete(&format!("/v1/sessions/{session}")).expect_error(404, "session_not_found").await;
    http.post(&format!("/v1/sessions/{session}/renew"), "").expect_error(410, "session_expired").await;
    let log = cluster.agreed_event_log().await;
    let ended: Vec<_> =
        log.changes.iter().filter(|change| change.revision == closed.number("revision")).collect();
    assert!(ended[0].events.len() >= 3, "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn key_with_a_ttl_keeps_its_session_only_with_keep_session() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let put = http.put("/v1/kv/ttl?ttl=1s", "x").expect(201).await;
    let session = put.string("session");
    http.put("/v1/kv/ttl?keep_session=true", "y").expect(200).await;
    assert_eq!(http.get("/v1/kv/ttl").expect(200).await.header("coracle-session"), session);
    gone(http, "ttl", TIMEOUT).await;
    // A plain put detaches the key from its session.
    http.put("/v1/kv/free?ttl=1s", "x").expect(201).await;
    http.put("/v1/kv/free", "y").expect(200).await;
    http.put("/v1/kv/mark?ttl=1s", "x").expect(201).await;
    gone(http, "mark", TIMEOUT).await;
    http.get("/v1/kv/free").expect(200).await;
}

/// A stream keeps its session alive. A disconnect either starts the grace period or ends the session immediately.
#[tokio::test(flavor = "multi_thread")]
async fn held_session_lasts_as_long_as_its_connection() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    // The ten-minute ttl outlasts the test's deadline, so only an immediate expiry passes the second case.
    for (at_once, with) in [(false, "ttl=4s"), (true, "ttl=10m&on_disconnect=expire")] {
        let path = format!("/v1/sessions?hold=true&{with}");
        let mut held = http.stream(reqwest::Method::POST, &path).await.expect("a stream");
        assert!(held.status == 200 || held.status == 201, "{}", held.status);
        let opened = held.until("opened", TIMEOUT).await;
        let session = opened["session"].as_str().expect("a session").to_owned();
        http.put(&format!("/v1/kv/held?session={session}"), "x").expect(201).await;
        // The stream alone keeps the session alive for twice its ttl.
        let start = Instant::now();
        while !at_once && start.elapsed() < Duration::from_secs(8) {
            held.until("held", TIMEOUT).await;
        }
        http.get("/v1/kv/held").expect(200).await;
        let dropped = Instant::now();
        drop(held);
        let end = gone(http, "held", TIMEOUT).await;
        if !at_once {
            // The last renewal was at most about a third of the ttl before the disconnect.
            let grace = end.duration_since(dropped);
            assert!(grace >= Duration::from_secs(1), "{grace:?}");
        }
    }
}

/// A session and the time of its last renewal.
struct Kept {
    session: String,
    renewed: Instant,
}

impl Kept {
    const TTL: Duration = Duration::from_secs(3);

    async fn open(http: &HttpClient) -> Self {
        let renewed = Instant::now();
        Self { session: open(http, "3s").await, renewed }
    }

    /// Renews the session. It may have expired only if this renewal was late, as on a busy machine, and is then
    /// replaced.
    async fn renew(&mut self, http: &HttpClient) {
        let sent = Instant::now();
        let reply = http.post(&format!("/v1/sessions/{}/renew", self.session), "").send().await;
        match reply.expect("an answer") {
            reply if reply.status == 200 => self.renewed = sent,
            reply => {
                let silent = self.renewed.elapsed();
                assert_eq!(reply.status, 410, "after {silent:?}: {reply:?}");
                assert!(silent >= Self::TTL, "after {silent:?}: {reply:?}");
                *self = Self::open(http).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn five_hundred_sessions_expire_together_while_others_are_renewed() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let put = |n| async move { http.put(&format!("/v1/kv/mass/{n}?ttl=2s"), "x").expect(201).await };
    futures::future::join_all((0..500).map(put)).await;
    let kept = tokio::sync::Mutex::new(Kept::open(http).await);
    wait::until("all have ended", || async {
        kept.lock().await.renew(http).await;
        let left = http.get("/v1/kv?prefix=mass/&count_only=true").send().await?.number("count");
        anyhow::ensure!(left == 0, "{left} are left");
        anyhow::Ok(())
    })
    .await;
    kept.into_inner().renew(http).await;
}
