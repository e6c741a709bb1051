//! Tests a full disk. The node rejects writes that add data, accepts those that free resources, and recovers without a
//! restart once there is space.
//!
//! These tests need the privilege to mount a file system. Without it, they are reported as skipped.

use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::small_disk::SmallDisk;

const SMALL_LOG: [&str; 2] = ["--segment-bytes", "1MiB"];

/// Writes until a write is rejected, and returns the number of accepted writes.
async fn until_refused(http: &HttpClient) -> usize {
    let value = vec![7; 200_000];
    for n in 0..100 {
        let reply = http.put(&format!("/v1/kv/f/{n:03}"), value.clone()).send().await.expect("an answer");
        if reply.status != 201 {
            assert_eq!((reply.status, reply.code().as_str()), (507, "disk_full"), "{reply:?}");
            return n;
        }
    }
    panic!("the disk does not fill")
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_rejects_growth_and_accepts_deletes() {
    let mut cluster = Cluster::prepare(1);
    let Some(disk) = SmallDisk::in_memory(cluster.nodes[0].data(), 24) else { return };
    cluster.nodes[0].add_args(&SMALL_LOG);
    cluster.nodes[0].restart().await;
    let http = cluster.nodes[0].http().clone();
    http.put("/v1/kv/a", "1").expect(201).await;
    let session = http.post("/v1/sessions?ttl=1h", "").expect(201).await.string("id");
    http.post(&format!("/v1/locks/l/acquire?session={session}"), "").expect(200).await;
    disk.fill();
    let written = until_refused(&http).await;
    assert_eq!(http.get("/v1/kv/a").expect(200).await.text(), "1");
    http.get("/readyz").expect(503).await;
    http.post(&format!("/v1/sessions/{session}/renew"), "").expect(200).await;
    http.post(&format!("/v1/locks/l/release?session={session}"), "").expect(200).await;
    http.delete("/v1/kv/a").expect(200).await;
    http.delete(&format!("/v1/sessions/{session}")).expect(200).await;
    disk.free();
    wait::within("the node accepts writes again", Duration::from_secs(20), || async {
        let reply = http.put("/v1/kv/again", "x").send().await?;
        anyhow::ensure!(reply.status == 201, "{reply:?}");
        anyhow::Ok(())
    })
    .await;
    let state = cluster.converged().await;
    cluster.nodes[0].kill9();
    cluster.nodes[0].restart().await;
    assert_eq!(cluster.converged().await, state);
    assert_eq!(http.get("/v1/kv?count_only=true").expect(200).await.number("count"), written as u64 + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_and_subscriptions_are_drained_on_a_full_disk() {
    let mut cluster = Cluster::prepare(1);
    let Some(disk) = SmallDisk::in_memory(cluster.nodes[0].data(), 24) else { return };
    cluster.nodes[0].add_args(&SMALL_LOG);
    cluster.nodes[0].restart().await;
    let http = cluster.nodes[0].http().clone();
    fill_backlogs(&http).await;
    disk.fill();
    until_refused(&http).await;
    drain_backlogs(&http).await;
    http.post("/v1/txn", r#"{"then":[{"op":"delete","key":"f/000"}]}"#).expect(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_and_subscriptions_are_drained_at_the_quota() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    fill_backlogs(http).await;
    http.put("/v1/kv/ballast", vec![7; 20_000]).expect(201).await;
    http.post("/v1/settings", r#"{"quota_bytes":20000}"#).expect(200).await;
    http.put("/v1/kv/more", "x").expect_error(507, "quota_exceeded").await;
    drain_backlogs(http).await;
}

async fn fill_backlogs(http: &HttpClient) {
    http.put("/v1/topics/t/subscriptions/s", "").expect(201).await;
    for value in ["1", "2", "3"] {
        http.post("/v1/queues/q/messages", value).expect(201).await;
        http.post("/v1/topics/t/messages", value).expect(201).await;
    }
}

/// Receives one message without a session, one with a long poll and one with a new session, and acknowledges each.
async fn drain_backlogs(http: &HttpClient) {
    let session = http.post("/v1/sessions?ttl=1h", "").expect(201).await.string("id");
    for source in ["/v1/queues/q", "/v1/topics/t/subscriptions/s"] {
        for query in ["max=1".to_owned(), "max=1&wait=5s".to_owned(), format!("max=1&session={session}")] {
            let received = http.post(&format!("{source}/receive?{query}"), "").expect(200).await.json();
            let receipt = received["items"][0]["receipt"].as_str().expect("a message");
            http.post(&format!("{source}/ack?receipt={receipt}"), "").expect(200).await;
        }
    }
    assert_eq!(http.get("/v1/queues/q/messages").expect(200).await.json()["items"], serde_json::json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn full_follower_disk_does_not_block_the_cluster() {
    of_one_of_three(false).await;
}

/// If the node kept its leadership, it would reject all writes although two nodes have disk space.
#[tokio::test(flavor = "multi_thread")]
async fn full_leader_disk_does_not_block_the_cluster() {
    of_one_of_three(true).await;
}

async fn of_one_of_three(leader: bool) {
    let mut cluster = Cluster::prepare(3);
    let Some(disk) = SmallDisk::in_memory(cluster.nodes[2].data(), 24) else { return };
    for node in &mut cluster.nodes {
        node.add_args(&SMALL_LOG);
        node.start();
    }
    cluster.ready().await;
    let to = if leader { 2 } else { 0 };
    if cluster.leader().await != to {
        let id = cluster.nodes[to].status().await.expect("an answer")["member_id"]
            .as_str()
            .expect("an id")
            .to_owned();
        let transfer = cluster.nodes[to].http().post(&format!("/v1/members/{id}/transfer"), "");
        transfer.timeout(Duration::from_secs(40)).expect(200).await;
        assert_eq!(cluster.leader().await, to);
    }
    disk.fill();
    let value = vec![7; 200_000];
    for n in 0..30 {
        let path = format!("/v1/kv/f/{n:03}");
        // If the node with the full disk is the leader, it rejects writes until another node takes over.
        wait::within("a write", Duration::from_secs(20), || async {
            let reply = cluster.nodes[n % 2].http().put(&path, value.clone()).send().await?;
            anyhow::ensure!(reply.status < 300, "{reply:?}");
            anyhow::Ok(())
        })
        .await;
    }
    disk.free();
    cluster.converged().await;
    let count = cluster.nodes[2].http().get("/v1/kv?prefix=f/&count_only=true").expect(200).await;
    assert_eq!(count.number("count"), 30);
}
