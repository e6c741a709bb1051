//! Tests cluster settings. One member's flags do not change them, and each setting can be reset to its default.

use std::process::Command;

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::program;
use serde_json::Value;

const GIB: u64 = 1 << 30;
/// The log message of a node whose flags are not in effect.
const DIFFERS: &str = "this node's flag differs from the cluster setting";

/// Stops a node and starts it with these flags.
async fn restart(cluster: &mut Cluster, index: usize, flags: &[&str]) {
    let initial_member = |node: &Node| format!("{}={}", node.name, node.peer_address());
    let initial_members = cluster.nodes.iter().map(initial_member).collect::<Vec<_>>().join(",");
    let node = &mut cluster.nodes[index];
    node.terminate().await;
    node.clear_arguments();
    node.add_args(&["--initial-cluster", &initial_members]);
    node.add_args(flags);
    node.restart().await;
}

async fn restart_all(cluster: &mut Cluster, flags: &[&str]) {
    for index in 0..cluster.nodes.len() {
        restart(cluster, index, flags).await;
    }
}

async fn settings(node: &Node) -> Value {
    node.status().await.expect("the node answers")["settings"].clone()
}

async fn has(node: &Node, name: &str, value: u64) {
    wait::until(&format!("{name} is {value} at {}", node.name), || async {
        let settings = node.status().await?["settings"].clone();
        ensure!(settings[name] == value, "{settings}");
        Ok(())
    })
    .await;
}

async fn lead(cluster: &mut Cluster, index: usize) {
    let id = cluster.nodes[index].status().await.expect("it answers")["member_id"].clone();
    let path = format!("/v1/members/{}/transfer", id.as_str().expect("an id"));
    cluster.nodes[index].http().post(&path, "").expect(200).await;
    assert_eq!(cluster.leader().await, index);
}

/// Regression test: a member's flags applied to the whole cluster once it became the leader, which rejected writes and
/// discarded old revisions.
#[tokio::test(flavor = "multi_thread")]
async fn flags_of_one_member_are_ignored_with_a_warning() {
    let mut cluster = Cluster::start(3).await;
    let before = settings(&cluster.nodes[0]).await;
    let one = cluster.follower().await;
    restart(&mut cluster, one, &["--quota", "1KiB", "--history-count", "10"]).await;
    lead(&mut cluster, one).await;
    wait::until("the node logs the differing setting", || async {
        let log = cluster.nodes[one].log();
        let logged = log.lines().filter(|line| line.contains(DIFFERS)).count();
        ensure!(logged == 2 && log.contains("--quota") && log.contains("--history-count"), "{log}");
        Ok(())
    })
    .await;
    assert_eq!(settings(&cluster.nodes[one]).await, before);
    cluster.nodes[one].http().put("/v1/kv/a", vec![b'x'; 2000]).expect(201).await;
}

/// Regression test: a flag set to its default was ignored, and a removed flag stayed in effect forever.
#[tokio::test(flavor = "multi_thread")]
async fn flags_of_all_voters_take_effect_and_defaults_can_be_restored() {
    let mut cluster = Cluster::start_with(3, &["--quota", "1KiB"]).await;
    has(&cluster.nodes[0], "quota_bytes", 1024).await;
    let large = || vec![b'x'; 2000];
    cluster.nodes[0].http().put("/v1/kv/a", large()).expect_error(507, "quota_exceeded").await;
    let change = r#"{"quota_bytes":2147483648}"#;
    let refused =
        cluster.nodes[1].http().post("/v1/settings", change).expect_error(409, "set_by_flags").await;
    assert_eq!(refused.string("flags"), "--quota 1KiB");

    restart_all(&mut cluster, &["--quota", "2GiB"]).await;
    has(&cluster.nodes[0], "quota_bytes", 2 * GIB).await;
    cluster.nodes[0].http().put("/v1/kv/a", large()).expect(201).await;

    // Removing a flag keeps the current value, until the command changes it.
    restart_all(&mut cluster, &[]).await;
    assert_eq!(settings(&cluster.nodes[2]).await["quota_bytes"], 2 * GIB);
    let mut command = Command::new(program::path());
    command.args(["-u", &cluster.nodes[2].url(), "cluster", "set", "--quota", "3GiB", "--history-age", "1h"]);
    let output = command.args(["-o", "table"]).output().expect("the program starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(stdout.contains("3GiB"), "{output:?}");
    assert!(stdout.contains("1h"), "{output:?}");
    for node in &cluster.nodes {
        has(node, "quota_bytes", 3 * GIB).await;
        assert_eq!(settings(node).await["history_age"], "1h");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_outlasts_its_flag_is_logged() {
    let mut cluster = Cluster::start_with(1, &["--history-count", "77"]).await;
    let node = &mut cluster.nodes[0];
    node.terminate().await;
    node.clear_arguments();
    node.restart().await;
    let is_about_it = |line: &str| {
        line.contains("stays in force") && line.contains("--history-count") && line.contains("77")
    };
    wait::until("the log line", || async {
        node.log_since_start().lines().any(is_about_it).then_some(()).ok_or("none")
    })
    .await;
}

/// Concurrent requests to all members each change one setting, and none undoes another.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_setting_changes_are_merged() {
    let mut cluster = Cluster::start(3).await;
    cluster.leader().await;
    let https = cluster.clients();
    for round in 1..=20_u64 {
        let change = |index: usize, name: &str| {
            let body = format!(r#"{{"{name}":{}}}"#, GIB + round);
            https[index].post("/v1/settings", body).expect(200)
        };
        tokio::join!(change(0, "quota_bytes"), change(1, "history_count"), change(2, "history_bytes"));
        let after = https[0].post("/v1/settings", r#"{"history_age":"5m"}"#).expect(200).await;
        for name in ["quota_bytes", "history_count", "history_bytes"] {
            assert_eq!(after.number(name), GIB + round, "{name}: {after:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_adopts_the_settings_that_its_members_agree_on() {
    let mut cluster = Cluster::prepare(3);
    for (node, count) in cluster.nodes.iter_mut().zip(["7", "7", "8"]) {
        node.add_args(&["--history-age", "1h", "--history-count", count]);
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.ready().await;
    let initial_settings = settings(&cluster.nodes[0]).await;
    assert_eq!(initial_settings["history_age"], "1h");
    wait::until("a node logs the differing setting", || async {
        ensure!(cluster.nodes.iter().any(|node| node.log().contains(DIFFERS)));
        Ok(())
    })
    .await;
    assert_eq!(settings(&cluster.nodes[2]).await, initial_settings);
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_change_is_guarded_and_idempotent() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    http.post("/v1/settings", "{}").expect_error(400, "invalid_argument").await;
    http.post("/v1/settings", r#"{"quota":1}"#).expect_error(400, "invalid_argument").await;
    let guarded =
        http.post("/v1/settings", r#"{"history_count":5}"#).header("if-held", "locks/deploy; token=7");
    guarded.expect_error(412, "fence_stale").await;
    let once = || http.post("/v1/settings", r#"{"history_count":6}"#).header("idempotency-key", "one");
    assert_eq!(once().expect(200).await.number("history_count"), 6);
    http.post("/v1/settings", r#"{"history_count":7}"#).expect(200).await;
    let again = once().expect(200).await;
    assert_eq!((again.header("idempotency-replayed"), again.number("history_count")), ("true", 7));
}
