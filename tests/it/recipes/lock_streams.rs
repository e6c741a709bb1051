//! Tests a lock that is held by streams on different nodes.

use std::time::Duration;

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use reqwest::Method;

/// The lock is broken through a different node, so the holder's node may first learn of it from a rejected renewal.
#[tokio::test(flavor = "multi_thread")]
async fn stream_holds_the_lock_while_it_is_connected() {
    let cluster = Cluster::start(3).await;
    let one = cluster.nodes[0].http();
    let two = cluster.nodes[1].http();
    let path = "/v1/locks/build/acquire?hold=true&ttl=2s&on_disconnect=expire";
    let mut first = one.stream(Method::POST, path).await.expect("a stream");
    assert_eq!(first.status, 200);
    let acquired = first.until("acquired", TIMEOUT).await;
    let mut second = two.stream(Method::POST, path).await.expect("a stream");
    let waiting = second.until("waiting", TIMEOUT).await;
    assert_eq!(waiting["position"], 1, "{waiting}");
    // Hold the lock for longer than the ttl. The node renews it.
    let start = std::time::Instant::now();
    while start.elapsed() < Duration::from_secs(3) {
        first.until("held", TIMEOUT).await;
    }
    drop(first);
    let granted = second.until("acquired", TIMEOUT).await;
    assert!(granted["token"].as_u64() > acquired["token"].as_u64(), "{granted}");
    // When an operator breaks the lock, the stream reports that and ends.
    one.delete("/v1/locks/build").expect(200).await;
    let lost = second.until("lost", TIMEOUT).await;
    assert_eq!(lost["reason"], "broken", "{lost}");
    assert_eq!(second.next().await, None);
    wait::within("the lock is free", Duration::from_secs(10), || async {
        let reply = one.get("/v1/locks/build").send().await?;
        anyhow::ensure!(reply.status == 404, "{reply:?}");
        anyhow::Ok(())
    })
    .await;
}
