//! Tests what a node tells etcd's clients right after it has started.

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{b64, number, put, v3, watch};

/// Starts a node, and returns as soon as it accepts a connection.
async fn start_listening(node: &mut Node) {
    node.start();
    let listens = async { while TcpStream::connect(node.address()).await.is_err() {} };
    timeout(TIMEOUT, listens).await.expect("the node listens");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_response_of_a_node_includes_the_writes_before_its_start() {
    let mut cluster = Cluster::start_stable(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let writer = cluster.nodes[leader].http().clone();
    let reader = cluster.nodes[follower].http().clone();

    for (path, request) in [
        ("kv/range", json!({"key": b64("k"), "serializable": true})),
        ("maintenance/status", json!({})),
        ("lease/leases", json!({})),
    ] {
        cluster.nodes[follower].kill9();
        let written = put(&writer, "k", path, 0).await;
        start_listening(&mut cluster.nodes[follower]).await;
        assert_eq!(number(&v3(&reader, path, request).await["header"]["revision"]), written, "{path}");
    }

    cluster.nodes[follower].kill9();
    put(&writer, "k", "old", 0).await;
    start_listening(&mut cluster.nodes[follower]).await;
    let mut events = watch(&reader, &[json!({"create_request": {"key": b64("k")}})]).await;
    put(&writer, "k", "new", 0).await;
    assert_eq!(events.next().await.unwrap()["result"]["events"][0]["kv"]["value"], b64("new"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_without_a_majority_serves_its_stored_state() {
    let mut cluster = Cluster::start_with(3, &["--request-timeout", "20s"]).await;
    let http = cluster.nodes[0].http().clone();
    put(&http, "k", "stored", 0).await;
    cluster.converged().await;
    cluster.nodes[0].terminate().await;
    cluster.nodes[1].kill9();
    cluster.nodes[2].kill9();

    // With this, the node takes longer than the request timeout to decide that it is cut off.
    cluster.nodes[0].add_args(&["--election-timeout", "5s"]);
    start_listening(&mut cluster.nodes[0]).await;
    let found = v3(&http, "kv/range", json!({"key": b64("k"), "serializable": true})).await;
    assert_eq!(found["kvs"][0]["value"], b64("stored"));
    v3(&http, "maintenance/status", json!({})).await;

    let mut events = watch(&http, &[json!({"create_request": {"key": b64("k")}})]).await;
    cluster.nodes[1].restart().await;
    wait::until("the first node serves", || async {
        http.get("/readyz").send().await.is_ok_and(|it| it.status == 200)
    })
    .await;
    put(&http, "k", "new", 0).await;
    assert_eq!(events.next().await.unwrap()["result"]["events"][0]["kv"]["value"], b64("new"));
}
