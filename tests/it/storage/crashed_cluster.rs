//! Opens the three members of a crashed release, which `tests/fixtures/record-crash` describes, with each majority.

use std::fs;
use std::path::Path;

use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use serde_json::Value;

use super::formats::{fixtures, unpack};

async fn assert_has_acknowledged_writes(node: &Node, recorded: &Value) {
    let read = async |path: &str| node.http().get(path).expect(200).await;
    let tokens = recorded["tokens"].as_array().unwrap();
    let rounds = tokens.len() as u64;
    for (round, token) in tokens.iter().enumerate() {
        assert_eq!(read(&format!("/v1/kv/round/{round}")).await.text(), format!("value {round}"));
        assert_eq!(read(&format!("/v1/locks/round-{round}")).await.json()["holders"][0]["token"], *token);
    }
    assert_eq!(read("/v1/counters/rounds").await.number("value"), rounds);

    // The default retention of the recorded level applies until all members run.
    let queue = read("/v1/queues/jobs").await;
    let dropped = queue.json()["dropped"].as_u64().unwrap_or(0);
    assert_eq!(queue.number("length") + dropped, rounds);
}

async fn open_without(folder: &Path, absent: usize) {
    let recorded: Value = serde_json::from_slice(&fs::read(folder.join("crashed.json")).unwrap()).unwrap();
    let mut cluster = Cluster::prepare(3);
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        unpack(&fs::read(folder.join(format!("crashed-{}.lz4", node.name))).unwrap(), node.data());
        if index != absent {
            node.start();
        }
    }
    cluster.ready().await;

    let present = &cluster.nodes[(absent + 1) % 3];
    assert_has_acknowledged_writes(present, &recorded).await;
    present.http().put("/v1/kv/later", "x").expect(201).await;

    cluster.nodes[absent].restart().await;
    cluster.converged().await;
    let returned = &cluster.nodes[absent];
    assert_has_acknowledged_writes(returned, &recorded).await;
    if recorded["leader"] == returned.name {
        returned.http().get("/v1/kv/uncommitted").expect(404).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_majority_has_all_acknowledged_writes() {
    for release in ["format-1", "0.1.7"] {
        for absent in 0..3 {
            open_without(&fixtures().join(release), absent).await;
        }
    }
}
