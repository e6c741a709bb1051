//! Tests clients that vanish without closing their connection, or whose disconnect is hard to detect.

use std::time::Duration;

use coracle_test_support::wait::TIMEOUT;
use coracle_tests::cluster::Cluster;
use coracle_tests::forwarder::Forwarder;
use reqwest::Method;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{Protocol, becomes, waiters};

#[tokio::test(flavor = "multi_thread")]
async fn vanished_client_holds_its_claims_only_for_the_ttl() {
    tokio::join!(lost_machine(false), lost_machine(true));
}

async fn lost_machine(is_secure: bool) {
    let mut cluster = Cluster::prepare(1);
    let protocol = Protocol::start(&mut cluster, is_secure).await;
    let http = cluster.nodes[0].http();
    let cable = Forwarder::to(cluster.nodes[0].address()).await;
    let machine = protocol.http(&cable.address);
    let mut streams = Vec::new();
    for (method, path, first) in [
        (Method::POST, "/v1/locks/l/acquire", "acquired"),
        (Method::POST, "/v1/locks/l/acquire", "waiting"),
        (Method::POST, "/v1/elections/e/campaign", "acquired"),
        (Method::POST, "/v1/queues/q/receive", "acquired"),
        (Method::POST, "/v1/sessions", "opened"),
        (Method::PUT, "/v1/groups/g/members/m", "acquired"),
        (Method::PUT, "/v1/kv/k", "acquired"),
    ] {
        let mut frames = machine.stream(method, &format!("{path}?hold=true&ttl=4s")).await.unwrap();
        frames.until(first, TIMEOUT).await;
        streams.push(frames);
    }
    cable.drop_traffic(|_| true);
    // Use a key's expiry to wait for the ttl plus 3 s on the node's own clock.
    http.put("/v1/kv/clock?ttl=7s", "").expect(201).await;
    becomes(http, "/v1/kv/clock", 404).await;
    assert_eq!(http.get("/v1/sessions").expect(200).await.json()["items"], serde_json::json!([]));
    http.post("/v1/locks/l/acquire?ttl=1m", "").expect(200).await;
}

/// The outage is long enough to end a wait. The ttl is so long that no renewal is due.
#[tokio::test(flavor = "multi_thread")]
async fn outage_ends_waits_but_not_held_streams() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let cable = Forwarder::to(cluster.nodes[0].address()).await;
    let machine = Protocol::Http1.http(&cable.address);
    let hold = || machine.stream(Method::POST, "/v1/locks/l/acquire?hold=true&ttl=1h");
    let mut holder = hold().await.unwrap();
    let mut next = hold().await.unwrap();
    next.until("waiting", TIMEOUT).await;
    for path in ["/v1/locks/l/acquire?ttl=1h&wait=10m", "/v1/queues/q/receive?wait=10m"] {
        tokio::spawn(machine.post(path, "").timeout(2 * TIMEOUT).send());
    }
    waiters(http, 2).await;
    cable.drop_traffic(|_| true);
    // By now a keep-alive probe is unanswered, but the connection is not closed yet.
    http.put("/v1/kv/clock?ttl=3s", "").expect(201).await;
    becomes(http, "/v1/kv/clock", 404).await;
    http.post("/v1/queues/q/messages", "x").expect(201).await;
    waiters(http, 0).await;
    let received = http.post("/v1/queues/q/receive?wait=10s", "").expect(200).await;
    assert_eq!(received.json()["items"][0]["value"], "x", "{received:?}");
    cable.drop_traffic(|_| false);
    holder.until("held", TIMEOUT).await;
    next.until("waiting", TIMEOUT).await;
}

async fn post(cluster: &Cluster, path: &str, behind: &str) -> TcpStream {
    let mut socket = TcpStream::connect(cluster.nodes[0].address()).await.unwrap();
    let request = format!("POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 0\r\n\r\n{behind}");
    socket.write_all(request.as_bytes()).await.unwrap();
    socket
}

const PIPELINED: &str = "GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n";

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_bytes_do_not_hide_a_disconnect() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    for (at_once, later) in [("\r\n", ""), ("", "x"), (PIPELINED, PIPELINED)] {
        let mut holder =
            post(&cluster, "/v1/locks/l/acquire?hold=true&ttl=1h&on_disconnect=expire", at_once).await;
        becomes(http, "/v1/locks/l", 200).await;
        let mut waiter = post(&cluster, "/v1/locks/l/acquire?wait=10m&ttl=1h", at_once).await;
        waiters(http, 1).await;
        waiter.write_all(later.as_bytes()).await.unwrap();
        holder.write_all(later.as_bytes()).await.unwrap();
        waiters(http, 1).await;
        drop(waiter);
        waiters(http, 0).await;
        drop(holder);
        becomes(http, "/v1/locks/l", 404).await;
    }
    // A client that stays connected gets both responses.
    let mut patient = post(&cluster, "/v1/queues/q/receive?wait=300ms", PIPELINED).await;
    assert_eq!(coracle_tests::raw::read(&mut patient, TIMEOUT).await.statuses(), [200, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn client_that_disconnected_during_a_pause_is_granted_nothing() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.pause();
    // Wait until the signal has taken effect.
    while node.http().get("/livez").timeout(Duration::from_millis(300)).send().await.is_ok() {}
    let callers = [("/v1/locks/plain", ""), ("/v1/locks/stray", "\r\n"), ("/v1/locks/piped", PIPELINED)];
    for (lock, behind) in callers {
        drop(post(&cluster, &format!("{lock}/acquire?ttl=1h"), behind).await);
    }
    node.resume();
    node.http().put("/v1/kv/later", "").expect(201).await;
    for (lock, _) in callers {
        becomes(node.http(), lock, 404).await;
    }
}
