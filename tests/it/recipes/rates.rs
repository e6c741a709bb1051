//! Tests rate limits on a real cluster: the count stays exact when the leader dies, and waiting takes keep their order.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coracle_client::Coracle;
use coracle_test_support::wait::TIMEOUT;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use futures::future::join_all;
use tokio::sync::Notify;

#[tokio::test(flavor = "multi_thread")]
async fn takes_are_exact_across_a_leader_crash() {
    const BURST: u64 = 120;
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let urls: Vec<String> = cluster.nodes.iter().map(Node::url).collect();
    let allowed = AtomicU64::new(0);
    let crash = Notify::new();
    let take_until_denied = async |first: usize| {
        let endpoints = urls.iter().cycle().skip(first).take(urls.len());
        let client = Coracle::builder().endpoints(endpoints).deadline(TIMEOUT).build().unwrap();
        let limiter = client.rate("mail", "1/24h".parse().unwrap()).burst(BURST);
        let mut remaining = Vec::new();
        loop {
            let taken = limiter.take().await.unwrap();
            if !taken.allowed {
                return remaining;
            }
            remaining.push(taken.remaining);
            if allowed.fetch_add(1, Ordering::Relaxed) == BURST / 3 {
                crash.notify_one();
            }
        }
    };
    let (remaining, ()) = tokio::join!(join_all((0..6).map(take_until_denied)), async {
        tokio::time::timeout(TIMEOUT, crash.notified()).await.expect("takes are allowed");
        cluster.nodes[leader].kill9();
        assert!(allowed.load(Ordering::Relaxed) < BURST, "the crash came after the last take");
    });
    let mut remaining = remaining.concat();
    remaining.sort_unstable();
    assert_eq!(remaining, (0..BURST).collect::<Vec<_>>(), "each token goes to exactly one take");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_takes_are_served_in_order_on_all_nodes() {
    const PERIOD: Duration = Duration::from_millis(300);
    let cluster = Cluster::start_stable(3).await;
    let started = Instant::now();
    let take = async |node: &Node| {
        let path = "/v1/rates/mail/take?rate=1/300ms&wait=1m";
        let taken = node.http().post(path, "").timeout(TIMEOUT).expect(200).await;
        assert_eq!(taken.json()["allowed"], true);
        (taken.number("revision"), started.elapsed())
    };
    let mut served = join_all(cluster.nodes.iter().cycle().take(6).map(take)).await;
    served.sort_unstable();
    // A slow machine can reorder the responses, but cannot make one arrive before its turn.
    for (turn, (_, waited)) in (0..).zip(&served) {
        assert!(*waited + PERIOD / 2 > PERIOD * turn, "take {turn} was served before its turn: {served:?}");
    }
}
