//! Tests that a key's deadline survives a failover, a restart and a restore, and is never early.

use coracle_client::api::Instant;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;

use super::{coracle, lose, put, restore, result, save};

async fn expires_at(node: &Node, key: &str) -> String {
    put(node, "ready").await;
    node.http().get(&format!("/v1/kv/{key}")).expect(200).await.header("coracle-expires-at").to_owned()
}

async fn until_expired(node: &Node, key: &str) {
    wait::until("the key has expired", || async {
        let reply = node.http().get(&format!("/v1/kv/{key}")).send().await?;
        anyhow::ensure!(reply.status == 404, "{reply:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadline_survives_a_failover_and_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let http = cluster.nodes[leader].http().clone();
    let other = (leader + 1) % 3;
    let long = http.put("/v1/kv/long?expires_in=3650d", "x").expect(201).await.string("expires_at");
    let short = http.put("/v1/kv/short?expires_in=3s", "x").expect(201).await.string("expires_at");
    cluster.nodes[leader].kill9();
    until_expired(&cluster.nodes[other], "short").await;
    let history =
        cluster.nodes[other].http().get("/v1/kv/short?history=true").expect(200).await.array("items");
    let deleted: Instant = history[1]["time"].as_str().unwrap().parse().unwrap();
    assert!(deleted >= short.parse().unwrap(), "deleted at {deleted}, before {short}");

    for node in &mut cluster.nodes {
        node.kill9();
    }
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.ready().await;
    assert_eq!(expires_at(&cluster.nodes[other], "long").await, long);
    cluster.converged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadline_that_the_cli_sets_survives_a_restore() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    let url = node.url();
    let kv = |arguments: &[&str]| result(&coracle(["-u", &url, "kv"].iter().chain(arguments))).0;
    kv(&["put", "long", "x", "--expires-in", "1h"]);
    kv(&["expire", "long", "--never"]);
    assert_eq!(kv(&["get", "long"]).get("expires_at"), None);
    kv(&["expire", "long", "--at", "2100-01-01T00:00:00Z"]);
    kv(&["put", "long", "y", "--keep-expiry"]);
    kv(&["put", "short", "x", "--expires-in", "3s"]);
    let backup = save(node, "deadlines.snap");
    lose(node);

    result(&restore(&backup, node, &[]));
    node.start();
    node.ready().await;
    assert_eq!(expires_at(node, "long").await, "2100-01-01T00:00:00Z");
    assert_eq!(kv(&["get", "long"])["expires_at"], "2100-01-01T00:00:00Z");
    until_expired(node, "short").await;
}
