//! Tests adding members by snapshot and removing them permanently while clients write.

use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::check;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::load::{Workload, WorkloadConfig};
use coracle_tests::node::Node;
use serde_json::Value;

/// Retains so little log that a new member needs a snapshot. Only a checkpoint purges the log.
const LITTLE_LOG: [&str; 3] =
    ["--keep-log-entries=200", "--segment-bytes=1MiB", "--checkpoint-interval=200ms"];

/// Waits until `node` has purged its log beyond this index.
async fn wait_for_purge(node: &Node, load: &Workload, index: u64) {
    while node.metric("raft_purged_index").await <= index {
        assert!(load.written() < 50_000, "{} does not purge its log", node.name);
        load.wait_for_writes(50).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_joins_by_snapshot_and_replaces_a_dead_one() {
    let mut cluster = Cluster::start_with(3, &LITTLE_LOG).await;
    let load = Workload::start(
        cluster.clients(),
        WorkloadConfig { lockers: 2, clients: 4, ..WorkloadConfig::default() },
    );
    for node in &cluster.nodes {
        wait_for_purge(node, &load, 0).await;
    }
    let leader = cluster.leader().await;
    let url = cluster.nodes[leader].url();
    let mut new =
        Node::new("n4", cluster.folder()).with_args(&LITTLE_LOG).with_args(&["--join", &url, "--learner"]);
    new.restart().await;
    cluster.nodes.push(new);
    let http = cluster.nodes[leader].http().clone();
    let member = member(&http, "n4").await;
    assert_eq!(member["role"], "learner", "{member}");
    promote(&http, &member).await;
    assert!(cluster.nodes[3].metric("snapshots_installed_total").await > 0);

    // One initial member dies permanently and is removed.
    let follower = cluster.follower().await;
    let gone = if follower == 3 { (leader + 1) % 3 } else { follower };
    cluster.nodes[gone].kill9();
    load.wait_for_writes(100).await;
    let leader = cluster.leader().await;
    let http = cluster.nodes[leader].http().clone();
    let id = self::member(&http, &format!("n{}", gone + 1)).await["id"].as_str().expect("an id").to_owned();
    http.delete(&format!("/v1/members/{id}")).timeout(Duration::from_secs(40)).expect(200).await;
    load.wait_for_writes(100).await;

    // The removed node restarts and learns of its removal. It exits with 0, so that a supervisor does not restart it.
    let (status, output) = cluster.nodes[gone].run_to_exit().await;
    assert!(status.success(), "{status} {output}");
    assert!(output.contains("removed"), "{status} {output}");
    load.wait_for_writes(100).await;
    let history = load.stop().await;
    let members = http.get("/v1/members").expect(200).await.json();
    assert_eq!(members["items"].as_array().map(Vec::len), Some(3), "{members}");
    let log = cluster.agreed_event_log().await;
    check::assert_valid(&history, &log);
    check::assert_enough_work(&history, 5);

    // The new member votes: with one of the other two down, there is still a majority.
    let leader = cluster.leader().await;
    if leader == 3 {
        let other = (0..3).find(|index| *index != gone).expect("two are left");
        cluster.nodes[other].kill9();
    } else {
        cluster.nodes[leader].kill9();
    }
    let http = cluster.nodes[3].http().clone();
    wait::within("a write with the new member's vote", Duration::from_secs(20), || async {
        let reply = http.put("/v1/kv/after", "x").send().await?;
        anyhow::ensure!(reply.status < 300, "{reply:?}");
        anyhow::Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_was_away_for_long_catches_up_by_snapshot() {
    let mut cluster = Cluster::start_with(3, &LITTLE_LOG).await;
    let follower = cluster.follower().await;
    cluster.nodes[follower].kill9();
    let mut https = cluster.clients();
    https.remove(follower);
    let load = Workload::start(https, WorkloadConfig { lockers: 2, clients: 4, ..WorkloadConfig::default() });
    // Everything that the follower has precedes these writes.
    load.wait_for_writes(50).await;
    for other in [1, 2].map(|offset| &cluster.nodes[(follower + offset) % 3]) {
        let applied = other.http().get("/v1/cluster").expect(200).await.number("applied_index");
        wait_for_purge(other, &load, applied).await;
    }
    cluster.nodes[follower].restart().await;
    load.wait_for_writes(100).await;
    let history = load.stop().await;
    let log = cluster.agreed_event_log().await;
    check::assert_valid(&history, &log);
    assert!(cluster.nodes[follower].metric("snapshots_installed_total").await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_membership_changes_are_rejected() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let http = cluster.nodes[leader].http().clone();
    for body in [
        "",
        "{}",
        r#"{"name":"x"}"#,
        r#"{"name":"x","peer":"nonsense"}"#,
        r#"{"name":"","peer":"h:1"}"#,
        "[]",
        "{",
    ] {
        http.post("/v1/members", body).expect_error(400, "invalid_argument").await;
    }
    let taken = r#"{"name":"n1","peer":"127.0.0.1:9"}"#;
    http.post("/v1/members", taken).expect_error(409, "already_exists").await;
    let taken = format!(r#"{{"name":"n9","peer":"{}"}}"#, cluster.nodes[1].peer_address());
    http.post("/v1/members", taken).expect_error(409, "already_exists").await;
    http.delete("/v1/members/99").expect_error(404, "member_not_found").await;
    http.delete("/v1/members/x").expect_error(404, "member_not_found").await;
    http.post("/v1/members/99/promote", "").expect_error(404, "member_not_found").await;
    http.post("/v1/members/99/transfer", "").expect_error(404, "member_not_found").await;

    // With one of three members dead, removing a live one would lose the majority. Removing the dead one is allowed.
    let dead = cluster.follower().await;
    cluster.nodes[dead].kill9();
    let alive = (0..3).find(|index| *index != dead && *index != leader).expect("three");
    let id = |index: usize| format!("n{}", index + 1);
    let alive = member(&http, &id(alive)).await["id"].as_str().expect("an id").to_owned();
    let refused = wait::within("the dead member is detected", Duration::from_secs(20), || async {
        let members = http.get("/v1/members").send().await?.json();
        let down =
            members["items"].as_array().is_some_and(|items| items.iter().any(|item| item["state"] == "down"));
        anyhow::ensure!(down, "{members}");
        http.delete(&format!("/v1/members/{alive}")).timeout(Duration::from_secs(40)).send().await
    })
    .await;
    assert_eq!(refused.code(), "would_lose_quorum", "{refused:?}");
    let dead = member(&http, &id(dead)).await["id"].as_str().expect("an id").to_owned();
    http.delete(&format!("/v1/members/{dead}")).timeout(Duration::from_secs(40)).expect(200).await;
    http.put("/v1/kv/a", "x").expect(201).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_handed_over_on_request_and_on_sigterm() {
    let mut cluster = Cluster::start(3).await;
    let load = Workload::start(
        cluster.clients(),
        WorkloadConfig { lockers: 1, clients: 3, ..WorkloadConfig::default() },
    );
    load.wait_for_writes(50).await;
    let leader = cluster.leader().await;
    let to = (leader + 1) % 3;
    let http = cluster.nodes[leader].http().clone();
    let id = member(&http, &format!("n{}", to + 1)).await["id"].as_str().expect("an id").to_owned();
    http.post(&format!("/v1/members/{id}/transfer"), "").timeout(Duration::from_secs(40)).expect(200).await;
    assert_eq!(cluster.leader().await, to);
    load.wait_for_writes(50).await;
    cluster.nodes[to].terminate().await;
    load.wait_for_writes(50).await;
    cluster.nodes[to].restart().await;
    let history = load.stop().await;
    let log = cluster.agreed_event_log().await;
    check::assert_valid(&history, &log);
}

/// A rolling update moves on as soon as `/readyz` returns 200.
#[tokio::test(flavor = "multi_thread")]
async fn a_ready_node_has_its_new_addresses_recorded() {
    let mut cluster = Cluster::start(3).await;
    for is_advertised in [true, false] {
        let leader = cluster.leader().await;
        for index in [(leader + 1) % 3, (leader + 2) % 3, leader] {
            let node = &mut cluster.nodes[index];
            node.terminate().await;
            node.remove_flag(&format!("--advertise-peer={}", node.peer_address()));
            node.move_to("127.0.0.1");
            if is_advertised {
                node.add_args(&[format!("--advertise-peer={}", node.peer_address())]);
            }
            node.restart().await;
            let recorded = member(node.http(), &node.name).await.to_string();
            assert!(recorded.contains(&node.peer_address()), "{recorded}");
            assert!(recorded.contains(&node.url()), "{recorded}");
        }
    }
    cluster.nodes[0].http().put("/v1/kv/a", "1").expect(201).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_is_ready_while_its_learner_is_down() {
    let mut cluster = Cluster::start(1).await;
    let url = cluster.nodes[0].url();
    let mut learner = Node::new("n2", cluster.folder()).with_args(&["--join", &url, "--learner"]);
    learner.restart().await;
    learner.kill9();
    let voter = &mut cluster.nodes[0];
    voter.terminate().await;
    voter.move_to("127.0.0.1");
    voter.restart().await;
    voter.http().get("/readyz").expect(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joining_voter_is_ready_only_after_its_promotion() {
    let cluster = Cluster::start(1).await;
    let mut new = Node::new("n2", cluster.folder()).with_args(&["--join", &cluster.nodes[0].url()]);
    new.restart().await;
    assert_eq!(member(cluster.nodes[0].http(), "n2").await["role"], "voter");
}

async fn member(http: &HttpClient, name: &str) -> Value {
    let members = http.get("/v1/members").expect(200).await.json();
    let items = members["items"].as_array().cloned().unwrap_or_default();
    items.into_iter().find(|item| item["name"] == name).unwrap_or_else(|| panic!("no {name} in {members}"))
}

/// Promotes a learner as soon as it has caught up.
async fn promote(http: &HttpClient, member: &Value) {
    let path = format!("/v1/members/{}/promote", member["id"].as_str().expect("an id"));
    wait::within("the learner has caught up", Duration::from_secs(40), || async {
        let reply = http.post(&path, "").timeout(Duration::from_secs(40)).send().await?;
        anyhow::ensure!(reply.status == 200 && reply.json()["role"] == "voter", "{reply:?}");
        anyhow::Ok(())
    })
    .await;
}
