//! Tests nodes that have both `--initial-cluster` and `--join`, with client and peer authentication.

use std::fs;
use std::time::Duration;

use coracle_test_support::{ports, wait};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;
use coracle_tests::{files, program};
use reqwest::header::{AUTHORIZATION, HeaderMap};
use serde_json::json;

use super::join::wait_for_log;

/// Three initial members and a fourth node with the same settings. None is started.
fn prepare(more: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(3);
    let path = |name| cluster.folder().join(name).to_str().unwrap().to_owned();
    let token = path("admin.token");
    let secret = path("peer.secret");
    let audit = path("audit");
    let text = coracle(&["token", "generate"]);
    fs::write(&token, &text).unwrap();
    coracle(&["cert", "secret", &secret]);
    let list = |item: fn(&Node) -> String| cluster.nodes.iter().map(item).collect::<Vec<_>>().join(",");
    let urls = list(Node::url);
    let members = list(|node| format!("{}={}", node.name, node.peer_address()));
    cluster.nodes.push(Node::new("n4", cluster.folder()).with_args(&["--initial-cluster", &members]));
    let headers = HeaderMap::from_iter([(AUTHORIZATION, format!("Bearer {}", text.trim()).parse().unwrap())]);
    for node in &mut cluster.nodes {
        node.add_args(&["--join", &urls, "--admin-token-file", &token, "--peer-secret-file", &secret]);
        node.add_args(&["--audit-log", &audit]);
        node.add_args(more);
        node.set_http(HttpClient::with(&node.url(), |client| client.default_headers(headers.clone())));
    }
    cluster
}

fn coracle(arguments: &[&str]) -> String {
    let output = std::process::Command::new(program::path()).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn start(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(Node::start);
    for node in nodes {
        node.ready().await;
    }
}

async fn with_data(more: &[&str]) -> Cluster {
    let mut cluster = prepare(more);
    start(&mut cluster.nodes[..3]).await;
    cluster.nodes[0].http().put("/v1/kv/color", "blue").expect(201).await;
    assert_have_data(&cluster.nodes[..3]).await;
    cluster
}

async fn assert_have_data(nodes: &[Node]) {
    for node in nodes {
        assert_eq!(node.http().get("/v1/kv/color").expect(200).await.text(), "blue");
    }
}

pub fn lose_disk(node: &mut Node) {
    node.kill9();
    fs::remove_dir_all(node.data()).unwrap();
}

async fn id(node: &Node) -> String {
    node.status().await.unwrap()["member_id"].as_str().unwrap().to_owned()
}

pub async fn assert_waits(node: &mut Node, reason: &str) {
    wait_for_log(node, reason).await;
    // Long enough for a wrong bootstrap.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(node.is_running(), "{}", node.log());
    assert!(!node.data().join("IDENTITY").exists(), "{}", node.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_needs_every_initial_member_and_other_nodes_join() {
    let mut cluster = prepare(&["--auto-replace"]);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    assert_waits(&mut cluster.nodes[1], "may have data").await;
    cluster.nodes[0].start();
    cluster.ready().await;
    for (node, expected) in cluster.nodes.iter().zip(["1", "2", "3"]) {
        assert_eq!(id(node).await, expected);
    }
    assert_eq!(cluster.nodes[3].status().await.unwrap()["role"], "voter");
    cluster.nodes.iter_mut().for_each(Node::kill9);
    start(&mut cluster.nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_directory_is_replaced_only_while_the_others_have_a_leader() {
    let mut cluster = with_data(&["--auto-replace"]).await;
    let copy = cluster.folder().join("copy");
    let nodes = &mut cluster.nodes[..3];
    let old_id = id(&nodes[2]).await;
    nodes[2].terminate().await;
    files::copy(nodes[2].data(), &copy);
    nodes[2].restart().await;
    nodes[2].http().put("/v1/kv/later", "x").expect(201).await;
    // A follower can apply an entry before it has acknowledged it. Until then, the copy is not outdated.
    wait::until("all members have acknowledged the write", || async {
        // Only the leader knows that, and the restart may have changed it.
        for node in &*nodes {
            let members = node.http().get("/v1/members").expect(200).await.json();
            let matched = |index: usize| members["items"][index]["matched_index"].as_u64();
            if matched(0).is_some() && (1..3).all(|index| matched(index) == matched(0)) {
                return true;
            }
        }
        false
    })
    .await;
    nodes[2].kill9();
    files::restore(&copy, nodes[2].data());
    nodes[2].remove_flag("--auto-replace");
    assert!(nodes[2].expect_start_failure().await.contains("never votes again"));

    nodes[2].add_args(&["--auto-replace"]);
    nodes[..2].iter_mut().for_each(Node::kill9);
    assert!(nodes[2].expect_start_failure().await.contains("kept until the other members have a leader"));
    start(&mut nodes[..2]).await;
    assert!(nodes[2].expect_start_failure().await.contains("replaces its member at its next start"));
    nodes[2].restart().await;
    assert_ne!(id(&nodes[2]).await, old_id);
    assert!(nodes[2].data().join("removed/REJECTED").exists());
    assert_have_data(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_majority_waits_for_recovery_and_then_joins() {
    let mut cluster = with_data(&["--auto-replace"]).await;
    let recovered = cluster.folder().join("recovered");
    let nodes = &mut cluster.nodes[..3];
    nodes[2].kill9();
    nodes[..2].iter_mut().for_each(lose_disk);
    nodes[..2].iter_mut().for_each(Node::start);
    assert_waits(&mut nodes[0], "may have data").await;
    nodes[2].start();
    assert_waits(&mut nodes[0], "the cluster exists").await;

    nodes[2].kill9();
    coracle(&["recover", "--from", nodes[2].data().to_str().unwrap(), "--data", recovered.to_str().unwrap()]);
    // The others remember that there was data.
    lose_disk(&mut nodes[2]);
    nodes[2].start();
    assert_waits(&mut nodes[2], "the cluster exists").await;
    lose_disk(&mut nodes[2]);

    fs::rename(recovered, nodes[2].data()).unwrap();
    nodes[2].start();
    for node in &mut *nodes {
        node.ready().await;
    }
    assert_have_data(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_joined_later_prevents_a_bootstrap() {
    let mut cluster = with_data(&[]).await;
    start(&mut cluster.nodes[3..]).await;
    cluster.nodes[..3].iter_mut().for_each(lose_disk);
    cluster.nodes[..3].iter_mut().for_each(Node::start);
    assert_waits(&mut cluster.nodes[0], "the cluster exists").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_listed_member_does_not_bootstrap_after_losing_its_credentials() {
    let mut cluster = with_data(&[]).await;
    let url = cluster.nodes[1].url();
    let node = &mut cluster.nodes[0];
    lose_disk(node);
    node.clear_arguments();
    node.add_args(&["--initial-cluster", &format!("n1={}", node.peer_address()), "--join", &url]);
    node.start();
    assert_waits(node, "the cluster exists").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_copy_of_the_data_does_not_join_a_cluster_that_was_bootstrapped_again() {
    let mut cluster = with_data(&["--auto-replace"]).await;
    start(&mut cluster.nodes[3..]).await;
    cluster.nodes[3].terminate().await;
    cluster.nodes[..3].iter_mut().for_each(lose_disk);
    start(&mut cluster.nodes[..3]).await;
    // A membership that is newer than the survivor's admission, and lacks it.
    let http = cluster.nodes[0].http();
    for n in 0..50 {
        http.put(&format!("/v1/kv/{n}"), "").expect(201).await;
    }
    http.post(
        "/v1/members",
        json!({"name": "n5", "peer": format!("127.0.0.1:{}", ports::reserve())}).to_string(),
    )
    .expect(201)
    .await;
    for _ in 0..2 {
        assert!(cluster.nodes[3].expect_start_failure().await.contains("Keep this data directory"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reset_members_wait_for_the_recovered_one() {
    let mut cluster = prepare(&[]);
    for node in &mut cluster.nodes[..3] {
        coracle(&["reset", "--data", node.data().to_str().unwrap()]);
        node.start();
    }
    assert_waits(&mut cluster.nodes[0], "the cluster exists").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovered_member_stops_an_old_majority() {
    let mut cluster = with_data(&[]).await;
    cluster.nodes[0].terminate().await;
    coracle(&["recover", "--in-place", "--from", cluster.nodes[0].data().to_str().unwrap()]);
    cluster.nodes[0].restart().await;
    for node in &mut cluster.nodes[1..3] {
        assert!(!node.wait_for_exit(wait::TIMEOUT).await.success());
    }
    assert_have_data(&cluster.nodes[..1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_member_replaces_itself_only_with_the_option() {
    let mut cluster = with_data(&[]).await;
    lose_disk(&mut cluster.nodes[0]);
    cluster.nodes[0].start();
    assert_waits(&mut cluster.nodes[0], "coracle cluster replace 1").await;
    for node in &mut cluster.nodes[..3] {
        lose_disk(node);
        node.add_args(&["--auto-replace"]);
        node.restart().await;
        assert!(id(node).await.parse::<u64>().unwrap() > 3);
    }
    assert_have_data(&cluster.nodes[..3]).await;
    wait::until("the removals are audited", || async {
        let audit = fs::read_to_string(cluster.folder().join("audit"))?;
        anyhow::ensure!(audit.matches("serve --auto-replace").count() >= 3, "{audit}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_request_alone_replaces_no_member() {
    let mut cluster = with_data(&["--auto-replace"]).await;
    cluster.nodes[2].terminate().await;
    for node in &cluster.nodes[1..3] {
        let request = json!({"name": node.name, "peer": node.peer_address(), "key": "ab".repeat(32)});
        cluster.nodes[0].http().post("/v1/members", request.to_string()).expect(409).await;
    }
    cluster.nodes[2].restart().await;
    assert_eq!(id(&cluster.nodes[2]).await, "3");
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_member_joins_again_at_its_next_start() {
    let mut cluster = with_data(&["--auto-replace"]).await;
    let http = cluster.nodes[0].http().clone();
    let node = &mut cluster.nodes[3];
    node.restart().await;
    for is_running in [true, false] {
        let old = id(node).await;
        if !is_running {
            node.terminate().await;
        }
        http.delete(&format!("/v1/members/{old}")).expect(200).await;
        if is_running {
            wait_for_log(node, "idle until it is stopped").await;
            assert!(node.is_running());
            assert!(std::net::TcpStream::connect(node.peer_address()).is_err());
            node.terminate().await;
        } else {
            assert!(node.expect_start_failure().await.contains("at its next start"));
        }
        node.restart().await;
        assert_ne!(id(node).await, old);
        let kept = fs::read_to_string(node.data().join("removed/IDENTITY")).unwrap();
        assert!(kept.contains(&format!("node {old}\n")), "{kept}");
    }
    assert_have_data(&cluster.nodes).await;
}
