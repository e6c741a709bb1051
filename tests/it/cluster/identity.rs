//! Tests data directories that do not match their node: wiped, rolled back, swapped, or from another cluster.

use std::fs;
use std::process::Command;
use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::{files, program};

use super::one_configuration::{assert_waits, lose_disk};

/// Writes through a running node, so that there is data to lose.
async fn write(cluster: &Cluster, through: usize, prefix: &str) {
    for n in 0..20 {
        let path = format!("/v1/kv/{prefix}/{n}");
        wait::within("a write", Duration::from_secs(20), || async {
            let reply = cluster.nodes[through].http().put(&path, "x").send().await?;
            anyhow::ensure!(reply.status < 300, "{reply:?}");
            anyhow::Ok(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_waits_to_be_joined() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    write(&cluster, leader, "before").await;
    let wiped = cluster.follower().await;
    lose_disk(&mut cluster.nodes[wiped]);
    cluster.nodes[wiped].start();
    assert_waits(&mut cluster.nodes[wiped], "must join it with --join").await;
    write(&cluster, leader, "after").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_majority_starts_no_second_cluster() {
    let mut cluster = Cluster::start(3).await;
    write(&cluster, 0, "before").await;
    cluster.nodes[0].kill9();
    cluster.nodes[1..].iter_mut().for_each(lose_disk);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    for node in &mut cluster.nodes[1..] {
        assert_waits(node, "n1 at").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_first_node_that_has_lost_its_peer_secret_starts_no_second_cluster() {
    let mut cluster = Cluster::prepare(1);
    let first = &mut cluster.nodes[0];
    let secret = first.data().join("peer.secret");
    let peer = first.peer_address();
    first.add_args(&["--default-peer-secret-file", secret.to_str().unwrap(), "--advertise-peer", &peer]);
    first.peer_listen = Some(peer.replace("127.0.0.1", "0.0.0.0"));
    first.restart().await;

    let url = first.url();
    let copy = cluster.folder().join("copied.secret");
    fs::copy(secret, &copy).unwrap();
    let arguments = ["--join", &url, "--peer-secret-file", copy.to_str().unwrap()];
    let mut second = Node::new("n2", cluster.folder()).with_args(&arguments);
    second.restart().await;

    lose_disk(&mut cluster.nodes[0]);
    let output = cluster.nodes[0].expect_start_failure().await;
    assert!(output.contains("an existing cluster with another peer secret"), "{output}");
}

/// The rollback is detected even if the peers learned of the node's progress only moments earlier.
#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_directory_is_refused() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    write(&cluster, leader, "early").await;
    let node = cluster.follower().await;
    cluster.nodes[node].kill9();
    let copy = cluster.folder().join("copy");
    files::copy(cluster.nodes[node].data(), &copy);
    cluster.nodes[node].restart().await;
    write(&cluster, node, "late").await;
    cluster.converged().await;
    cluster.nodes[node].kill9();
    files::restore(&copy, cluster.nodes[node].data());
    let output = cluster.nodes[node].expect_start_failure().await;
    assert!(output.contains("rejected by member"), "{output}");
    write(&cluster, leader, "after").await;
}

/// The member that rejected it is down, and the third has missed the last writes.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_directory_never_votes_again() {
    let mut cluster = Cluster::start_stable(3).await;
    let leader = cluster.leader().await;
    let outdated = (leader + 1) % 3;
    let behind = (leader + 2) % 3;
    write(&cluster, leader, "early").await;
    cluster.converged().await;
    let copy = cluster.folder().join("copy");
    cluster.nodes[behind].kill9();
    cluster.nodes[outdated].kill9();
    files::copy(cluster.nodes[outdated].data(), &copy);
    cluster.nodes[outdated].restart().await;
    write(&cluster, leader, "late").await;
    cluster.nodes[outdated].kill9();
    files::restore(&copy, cluster.nodes[outdated].data());
    cluster.nodes[outdated].expect_start_failure().await;

    cluster.nodes[leader].kill9();
    cluster.nodes[behind].start();
    let output = cluster.nodes[outdated].expect_start_failure().await;
    for expected in ["older than what peers have seen", "coracle reset", "coracle recover", "--auto-replace"]
    {
        assert!(output.contains(expected), "{output}");
    }
    cluster.nodes[leader].restart().await;
    cluster.nodes[leader].http().get("/v1/kv/late/19").expect(200).await;

    let mut recovered = Node::new("recovered", cluster.folder());
    let mut recover = Command::new(program::path());
    recover.args(["recover", "--trial", "--from"]).arg(cluster.nodes[outdated].data());
    let output = recover.arg("--data").arg(recovered.data()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    recovered.name.clone_from(&cluster.nodes[outdated].name);
    recovered.restart().await;
    recovered.http().get("/v1/kv/early/0").expect(200).await;
}

/// Only the log is rolled back, which the high-water mark file reveals.
#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_log_is_refused_without_any_peer() {
    let mut cluster = Cluster::start(1).await;
    write(&cluster, 0, "early").await;
    cluster.nodes[0].kill9();
    let copy = cluster.folder().join("copy");
    files::copy(&cluster.nodes[0].data().join("log"), &copy);
    cluster.nodes[0].restart().await;
    write(&cluster, 0, "late").await;
    cluster.nodes[0].terminate().await;
    files::restore(&copy, &cluster.nodes[0].data().join("log"));
    let output = cluster.nodes[0].expect_start_failure().await;
    assert!(
        output.contains("HIGH-WATER") || output.contains("high-water") || output.contains("lost"),
        "{output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_of_another_node_is_refused() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    write(&cluster, leader, "a").await;
    cluster.converged().await;
    let one = (leader + 1) % 3;
    let two = (leader + 2) % 3;
    cluster.nodes[one].kill9();
    let copy = cluster.folder().join("copy");
    files::copy(cluster.nodes[one].data(), &copy);
    cluster.nodes[one].restart().await;
    cluster.nodes[two].kill9();
    files::restore(&copy, cluster.nodes[two].data());
    let output = cluster.nodes[two].expect_start_failure().await;
    println!("{output}");
    write(&cluster, leader, "b").await;
    assert!(cluster.nodes[one].is_running());
    assert!(cluster.nodes[leader].is_running());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_of_another_cluster_is_refused() {
    let mut cluster = Cluster::start(3).await;
    let mut alone = Cluster::start(1).await;
    write(&alone, 0, "other").await;
    alone.nodes[0].kill9();
    let leader = cluster.leader().await;
    write(&cluster, leader, "a").await;
    let node = cluster.follower().await;
    cluster.nodes[node].kill9();
    files::restore(alone.nodes[0].data(), cluster.nodes[node].data());
    let output = cluster.nodes[node].expect_start_failure().await;
    println!("{output}");
    write(&cluster, leader, "b").await;
    let list = cluster.nodes[leader].http().get("/v1/kv?prefix=other&count_only=true").expect(200).await;
    assert_eq!(list.number("count"), 0);
}

/// A node with `--join` never bootstraps its own cluster, even after an interrupted start.
#[tokio::test(flavor = "multi_thread")]
async fn joining_node_never_bootstraps() {
    let cluster = Cluster::start(1).await;
    let url = cluster.nodes[0].url();
    let mut node = Node::new("n2", cluster.folder()).with_args(&["--join", &url]);
    fs::create_dir_all(node.data()).expect("a folder");
    fs::write(node.data().join("LOCK"), "").expect("written");
    node.restart().await;
    let old = cluster.nodes[0].status().await.expect("an answer");
    let new = node.status().await.expect("an answer");
    assert_eq!(old["cluster_id"], new["cluster_id"]);
    assert_ne!(old["member_id"], new["member_id"]);
    // Restarted with the flag still set, it keeps its member ID.
    node.kill9();
    node.restart().await;
    assert_eq!(node.status().await.expect("an answer")["member_id"], new["member_id"]);
    // With unrelated files in its directory, a node refuses to start and no member is added.
    let mut other = Node::new("n3", cluster.folder()).with_args(&["--join", &url]);
    fs::create_dir_all(other.data().join("photos")).expect("a folder");
    let output = other.expect_start_failure().await;
    assert!(output.contains("photos"), "{output}");
    let members = cluster.nodes[0].http().get("/v1/members").expect(200).await.json();
    assert_eq!(members["items"].as_array().map(Vec::len), Some(2), "{members}");
}
