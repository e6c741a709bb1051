//! Tests that excess requests are rejected immediately and cheaply, while requests that free resources are still
//! admitted.

use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::{HttpClient, TestResponse};
use tokio::task::JoinHandle;

const PLACES: usize = 8;
const REFUSED: usize = 200;
/// The timeout of a request that waits behind all the others.
const QUEUED_TIMEOUT: Duration = Duration::from_mins(4);

/// A stalled log uses up all admission slots. Then only requests that free resources are admitted.
#[tokio::test(flavor = "multi_thread")]
async fn excess_requests_are_rejected_while_the_log_is_stalled() {
    // The election timeout also sets how soon the leader finds that it is cut off, which ends all requests.
    let flags = ["--max-requests=8", "--request-timeout=3m", "--election-timeout=3s"];
    let mut cluster = Cluster::start_with(3, &flags).await;
    let leader = cluster.leader().await;
    let http = cluster.nodes[leader].http().clone();
    let session = http.post("/v1/sessions?ttl=10m", "").expect(201).await.string("id");
    http.post(&format!("/v1/locks/door/acquire?session={session}"), "").expect(200).await;
    let before = cluster.nodes[leader].resident_bytes();
    for follower in (0..3).filter(|node| *node != leader) {
        cluster.nodes[follower].pause();
    }

    let puts: Vec<_> = (0..PLACES).map(|n| sent(take_place(http.clone(), n))).collect();
    in_flight(&http, PLACES).await;
    for n in 0..REFUSED {
        let refused = http
            .put(&format!("/v1/kv/refused/{n}"), vec![b'x'; 100_000])
            .expect_error(503, "overloaded")
            .await;
        assert_eq!(refused.header("retry-after"), "1", "{refused:?}");
        assert_eq!(refused.string("effect"), "none");
    }
    let release = format!("/v1/locks/door/release?session={session}");
    let release = sent(http.post(&release, "").timeout(QUEUED_TIMEOUT).send());
    // The release is admitted although all slots are in use.
    in_flight(&http, PLACES + 1).await;
    // A renewal is admitted too, and fails as soon as the node finds that it is cut off.
    http.post(&format!("/v1/sessions/{session}/renew"), "")
        .timeout(QUEUED_TIMEOUT)
        .expect_error(503, "no_leader")
        .await;
    in_flight(&http, 0).await;
    http.get("/livez").expect(200).await;
    let grown = cluster.nodes[leader].resident_bytes().saturating_sub(before);
    assert!(grown < 64 << 20, "memory grew by {grown} bytes for {REFUSED} rejected requests");

    for follower in (0..3).filter(|node| *node != leader) {
        cluster.nodes[follower].resume();
    }
    for put in puts {
        let reply = put.await.expect("no panic");
        // The outage has ended the request with an unknown outcome.
        assert!(reply.status >= 500, "{reply:?}");
        assert_eq!(reply.string("effect"), "unknown", "{reply:?}");
    }
    let reply = release.await.expect("no panic");
    assert!(reply.status < 300 || reply.code() != "overloaded", "{reply:?}");
    in_flight(&http, 0).await;
    wait::until("a write succeeds after the overload", || async {
        let reply = http.put("/v1/kv/after", "x").send().await?;
        anyhow::ensure!(reply.status < 300, "{reply:?}");
        anyhow::Ok(())
    })
    .await;
    for n in 0..REFUSED {
        let path = format!("/v1/kv/refused/{n}");
        assert_eq!(http.get(&path).send().await.expect("an answer").status, 404, "{path}");
    }
    cluster.converged().await;
}

/// Retries a put until it is admitted. A metrics request may briefly occupy the last slot.
async fn take_place(http: HttpClient, n: usize) -> anyhow::Result<TestResponse> {
    loop {
        let reply = http.put(&format!("/v1/kv/taken/{n}"), "x").timeout(QUEUED_TIMEOUT).send().await?;
        if reply.status != 503 || reply.code() != "overloaded" {
            return Ok(reply);
        }
    }
}

fn sent(
    call: impl Future<Output = anyhow::Result<TestResponse>> + Send + 'static,
) -> JoinHandle<TestResponse> {
    tokio::spawn(async move { call.await.expect("an answer") })
}

/// Waits until this many requests are in progress, not counting the metrics request.
async fn in_flight(http: &HttpClient, count: usize) {
    wait::until("the expected number of requests are in flight", || async {
        let metrics = http.get("/metrics").send().await?.text();
        let line = metrics.lines().find_map(|line| line.strip_prefix("coracle_requests_in_flight "));
        let now: usize = line.unwrap_or_default().parse()?;
        anyhow::ensure!(now == count + 1, "{now} of {}", count + 1);
        anyhow::Ok(())
    })
    .await;
}
