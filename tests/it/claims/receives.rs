//! Tests that messages are delivered only to receivers that are still connected.

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use reqwest::Method;

use super::{begin, give_up_under_way, open, stay, taken_back, waiting};

/// The send path and the receive path of a queue and of a subscription.
const SOURCES: [(&str, &str); 2] =
    [("/v1/queues/q/messages", "/v1/queues/q"), ("/v1/topics/t/messages", "/v1/topics/t/subscriptions/s")];

#[tokio::test(flavor = "multi_thread")]
async fn receivers_on_a_killed_node_do_not_block_delivery() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let http = cluster.nodes[leader].http().clone();
    let path = format!("/v1/queues/q/receive?wait=5m&session={}", open(&http).await);
    let _callers = futures::future::join_all((0..50).map(|_| begin(&cluster.nodes[follower], &path))).await;
    waiting(&cluster.nodes[follower], 50).await;
    cluster.nodes[follower].kill9();
    http.post("/v1/queues/q/messages", "x").expect(201).await;
    let got = stay(&cluster.nodes[leader], "/v1/queues/q/receive?wait=30s").await.unwrap();
    assert_eq!(got.json()["items"][0]["deliveries"], 1, "{got:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn delivery_to_a_disconnected_idempotent_receiver_is_requeued() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let leader = &cluster.nodes[leader];
    let node = &cluster.nodes[follower];
    leader.http().put(SOURCES[1].1, "{}").expect(201).await;
    for (send, from) in SOURCES {
        leader.http().post(send, "x").expect(201).await;
        give_up_under_way(leader, node, &format!("{from}/receive?visibility=10m&idempotency_key={from}"))
            .await;
        let got = stay(node, &format!("{from}/receive?wait=30s")).await.unwrap();
        assert_eq!(got.json()["items"][0]["deliveries"], 1, "{got:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_receive_keeps_its_position_and_returns_only_current_deliveries() {
    let cluster = Cluster::start(3).await;
    let one = &cluster.nodes[0];
    let two = &cluster.nodes[1];
    let http = cluster.nodes[2].http();
    http.put(SOURCES[1].1, "{}").expect(201).await;
    for (send, from) in SOURCES {
        let path = format!("{from}/receive?wait=50s&visibility=10m&idempotency_key={from}");
        let first = begin(one, &path).await;
        waiting(one, 1).await;
        let repeated = stay(two, &path);
        waiting(two, 1).await;
        let later = begin(two, &format!("{from}/receive?wait=5m")).await;
        waiting(two, 2).await;
        drop(first);
        taken_back(one).await;
        http.post(send, "x").expect(201).await;
        let got = repeated.await.unwrap();
        assert!(!got.header("coracle-waited").is_empty(), "{got:?}");
        let receipt = &got.json()["items"][0]["receipt"];
        assert_eq!(
            &http.post(&path.replace("50s", "0s"), "").expect(200).await.json()["items"][0]["receipt"],
            receipt
        );
        http.post(&format!("{from}/nack"), format!(r#"{{"receipts":[{receipt}]}}"#)).expect(200).await;
        waiting(two, 0).await;
        let again = http.post(&path.replace("50s", "10ms"), "").expect(200).await;
        assert_eq!(again.json()["items"], serde_json::json!([]), "another receiver holds the message by now");
        drop(later);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_stream_redelivers_unsettled_messages() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    http.put(SOURCES[1].1, "{}").expect(201).await;
    for (send, from) in SOURCES {
        http.post(send, "x").expect(201).await;
        let path = format!("{from}/receive?hold=true&ttl=10m&idempotency_key={from}");
        for _ in 0..2 {
            let got = http.stream(Method::POST, &path).await.unwrap().until("delivered", TIMEOUT).await;
            assert_eq!(got["items"][0]["deliveries"], 1, "{got}");
            taken_back(&cluster.nodes[0]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_consumer_does_not_wait_behind_an_orphaned_session() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let http = cluster.nodes[leader].http();
    let node = &cluster.nodes[follower];
    http.put("/v1/queues/q", r#"{"single_active":true}"#).expect(201).await;
    // Three receivers: one times out, one disconnects, and one is too slow to collect its message.
    http.post("/v1/queues/q/receive?ttl=10m&wait=10ms", "").expect(200).await;
    let gone = begin(node, "/v1/queues/q/receive?ttl=10m&wait=5m").await;
    waiting(node, 1).await;
    drop(gone);
    taken_back(node).await;
    let slow = stay(node, "/v1/queues/q/receive?ttl=10m&wait=50s");
    waiting(node, 1).await;
    node.pause();
    http.post("/v1/queues/q/messages", "x").expect(201).await;
    wait::until("it was not collected", || async {
        anyhow::ensure!(http.get("/v1/queues/q").send().await?.json()["ready"] == 1);
        Ok(())
    })
    .await;
    node.resume();
    assert_eq!(slow.await.unwrap().json()["items"][0]["value"], "x");
}
