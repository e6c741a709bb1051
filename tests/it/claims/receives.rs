//! A message goes to somebody who is there.

use coracle_tests::cluster::Cluster;

use super::{begin, open, stay, taken_back, waiting};

/// Where messages are sent, and received.
const SOURCES: [(&str, &str); 2] =
    [("/v1/queues/q/messages", "/v1/queues/q"), ("/v1/topics/t/messages", "/v1/topics/t/subscriptions/s")];

#[tokio::test(flavor = "multi_thread")]
async fn receivers_at_a_node_that_was_killed_hold_nothing_up() {
    let mut cluster = Cluster::start(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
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
async fn what_is_handed_to_a_caller_with_a_key_that_has_gone_goes_back() {
    let mut cluster = Cluster::start(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (leader, node) = (&cluster.nodes[leader], &cluster.nodes[follower]);
    leader.http().put(SOURCES[1].1, "{}").expect(201).await;
    for (send, from) in SOURCES {
        leader.http().post(send, "x").expect(201).await;
        // The entry is on its way while the caller goes.
        leader.pause();
        let gone = begin(node, &format!("{from}/receive?visibility=10m&idempotency_key={from}")).await;
        node.status().await.expect("it serves");
        drop(gone);
        node.status().await.expect("it serves");
        leader.resume();
        let got = stay(node, &format!("{from}/receive?wait=30s")).await.unwrap();
        assert_eq!(got.json()["items"][0]["deliveries"], 1, "{got:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_receive_keeps_its_place_and_is_told_only_what_it_still_has() {
    let cluster = Cluster::start(3).await;
    let (one, two, http) = (&cluster.nodes[0], &cluster.nodes[1], cluster.nodes[2].http());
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
        assert_eq!(&http.post(&path, "").expect(200).await.json()["items"][0]["receipt"], receipt);
        http.post(&format!("{from}/nack"), format!(r#"{{"receipts":[{receipt}]}}"#)).expect(200).await;
        waiting(two, 0).await;
        let again = http.post(&path.replace("50s", "10ms"), "").expect(200).await;
        assert_eq!(again.json()["items"], serde_json::json!([]), "it is another's by now");
        drop(later);
    }
}
