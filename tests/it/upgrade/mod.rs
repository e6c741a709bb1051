//! Rolling restarts, upgrades and rollbacks, with the real binary of the last release.
//!
//! That release may have the same feature level as this build, or a lower one. Tests that depend on which it is ask
//! [`has_newer_level`], so they need no change when a new level begins.

/// Defines the test `$test::last_release`, which calls `$test` with the last release and its binary. `storage::formats` opens
/// the data of all releases.
macro_rules! with_last_release {
    ($test:ident) => {
        mod $test {
            #[tokio::test(flavor = "multi_thread")]
            async fn last_release() {
                let release = coracle_tests::program::Release::LAST;
                let Some(binary) = release.binary() else { return };
                super::$test(release, crate::upgrade::Version::Old(&binary)).await;
            }
        }
    };
}

mod golden_requests;
mod held_features;
mod history;
mod stored;
mod transfer;
mod workload;

use std::path::{Path, PathBuf};

use anyhow::ensure;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::program::{self, Release};
use rustix::process::Signal;

use self::workload::Users;

const HOLD: &str = "--hold-level";
/// The leader's log message when a member keeps the feature level from rising.
const WAITS: &str = "the feature level cannot rise yet";

/// Serializes the tests that keep a core busy. Run together, they starve each other's leaders until reads time out.
static BUSY: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// The binary and mode that a node runs.
#[derive(Clone, Copy)]
enum Version<'a> {
    Old(&'a Path),
    /// This build, with [`HOLD`].
    Holding,
    New,
}

impl Version<'_> {
    /// Selects this version for the node's next start.
    fn install(self, node: &mut Node) {
        node.remove_flag(HOLD);
        node.program = None;
        match self {
            Self::Old(program) => node.program = Some(PathBuf::from(program)),
            Self::Holding => node.add_args(&[HOLD]),
            Self::New => {}
        }
    }

    /// Follows the documented procedure: stops the node, starts the other binary, and waits until it is ready.
    async fn replace(self, node: &mut Node) {
        stop(node).await;
        self.install(node);
        node.restart().await;
    }
}

/// Stops a node with a long deadline. An old release waits for its last checkpoint, which it writes at idle priority.
async fn stop(node: &mut Node) {
    node.signal(Signal::TERM);
    let status = node.wait_for_exit(3 * TIMEOUT).await;
    assert!(status.success(), "{} exited with {status}", node.name);
}

async fn found(versions: &[Version<'_>], arguments: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(versions.len());
    for (node, version) in cluster.nodes.iter_mut().zip(versions) {
        version.install(node);
        node.add_args(&["--segment-bytes=1MiB"]);
        node.add_args(arguments);
        node.start();
    }
    cluster.ready().await;
    cluster
}

/// Starts a cluster on a release, and waits until it has reached that release's feature level.
async fn start_release(release: Release, old: Version<'_>, size: usize, arguments: &[&str]) -> Cluster {
    let cluster = found(&vec![old; size], arguments).await;
    for node in &cluster.nodes {
        wait::until(&format!("{} is at level {}", node.name, release.level), || async {
            let status = node.status().await?;
            ensure!(status["feature_level"] == release.level, "{status}");
            Ok(())
        })
        .await;
    }
    cluster
}

/// Whether `node`, which runs this build, supports a higher feature level than `release`.
async fn has_newer_level(node: &Node, release: Release) -> bool {
    node.http().get("/v1/cluster").expect(200).await.number("newest_level") > release.level
}

/// Asserts that `node`, which is stopped and has the last release installed, does not run on data of a higher feature level.
async fn rejects_newer_data(node: &mut Node) {
    let output = node.expect_start_failure().await;
    // It may only find the higher one while it replays the log.
    let found_in_log = output.contains("start the newer version");
    assert!(found_in_log || output.contains("written by a newer version"), "{output}");
}

async fn roll(cluster: &mut Cluster, version: Version<'_>, users: &Users) {
    for node in &mut cluster.nodes {
        version.replace(node).await;
        users.go_on().await;
    }
}

async fn let_lead(node: &Node) {
    wait::until(&format!("{} leads", node.name), || async {
        let status = node.status().await?;
        let id = status["member_id"].as_str().unwrap();
        if status["leader"] != id {
            node.http().post(&format!("/v1/members/{id}/transfer"), "").send().await?;
        }
        ensure!(status["leader"] == id, "{status}");
        Ok(())
    })
    .await;
}

async fn level(node: &Node) -> u64 {
    node.http().get("/v1/cluster").expect(200).await.number("feature_level")
}

async fn level_rises(node: &Node) {
    wait::until("the newest level is in force", || async {
        let status = node.status().await?;
        ensure!(status["feature_level"] == status["newest_level"], "{status}");
        Ok(())
    })
    .await;
}

/// Waits until the node has logged this text since its last start.
async fn wait_for_log(node: &Node, words: &str) {
    wait::until(&format!("{} says {words:?}", node.name), || async {
        if node.log_since_start().contains(words) { Ok(()) } else { Err("not logged yet") }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_fails_no_call() {
    let _busy = BUSY.lock().await;
    let mut cluster = found(&[Version::New; 3], &[]).await;
    let users = Users::start(&cluster).await;
    roll(&mut cluster, Version::New, &users).await;
    users.were_served(&mut cluster).await;
}

with_last_release!(rolling_upgrade_fails_no_call_and_then_prevents_a_downgrade);
async fn rolling_upgrade_fails_no_call_and_then_prevents_a_downgrade(release: Release, old: Version<'_>) {
    let _busy = BUSY.lock().await;
    let mut cluster = start_release(release, old, 3, &[]).await;
    let users = Users::start(&cluster).await;
    roll(&mut cluster, Version::New, &users).await;
    for node in &cluster.nodes {
        level_rises(node).await;
    }
    users.go_on().await;
    users.were_served(&mut cluster).await;

    let state = cluster.converged().await;
    let mut late = Node::new("late", cluster.folder()).with_args(&["--join", &cluster.nodes[1].url()]);
    old.install(&mut late);
    let node = &mut cluster.nodes[0];
    if !has_newer_level(node, release).await {
        // The level has not risen, so the release can still replace a member and join as a new one.
        old.replace(node).await;
        late.restart().await;
        cluster.nodes.push(late);
        assert_eq!(cluster.converged().await, state);
        return;
    }
    node.terminate().await;
    old.install(node);
    rejects_newer_data(node).await;
    Version::New.install(node);
    node.restart().await;
    assert_eq!(cluster.converged().await, state);

    // With an empty directory the release is admitted, and stops at the higher level.
    late.start();
    wait_for_log(&late, "newer version").await;
}

with_last_release!(mixed_versions_have_the_same_state_under_either_leader);
async fn mixed_versions_have_the_same_state_under_either_leader(release: Release, old: Version<'_>) {
    let _busy = BUSY.lock().await;
    let mut cluster = start_release(release, old, 3, &[]).await;
    let users = Users::start(&cluster).await;
    for upgraded in 0..2 {
        Version::New.replace(&mut cluster.nodes[upgraded]).await;
        for leader in [upgraded, 2] {
            let_lead(&cluster.nodes[leader]).await;
            users.go_on().await;
        }
    }
    users.were_served(&mut cluster).await;
    assert_eq!(level(&cluster.nodes[0]).await, release.level);
}

with_last_release!(one_or_all_members_can_be_downgraded_while_the_level_is_held);
async fn one_or_all_members_can_be_downgraded_while_the_level_is_held(release: Release, old: Version<'_>) {
    let _busy = BUSY.lock().await;
    let mut cluster = start_release(release, old, 3, &[]).await;
    let users = Users::start(&cluster).await;
    roll(&mut cluster, Version::Holding, &users).await;
    old.replace(&mut cluster.nodes[0]).await;
    users.go_on().await;
    // One member with `--hold-level` keeps the level down, even if it is not the leader.
    for node in &mut cluster.nodes[..2] {
        Version::New.replace(node).await;
    }
    let_lead(&cluster.nodes[1]).await;
    if has_newer_level(&cluster.nodes[1], release).await {
        wait_for_log(&cluster.nodes[1], WAITS).await;
    }
    users.go_on().await;
    roll(&mut cluster, old, &users).await;
    users.were_served(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_holds_the_level_until_it_is_started_without_the_flag() {
    const NEW_SETTING: &str = r#"{"max_bytes":1000}"#;
    let mut cluster = found(&[Version::Holding; 2], &[]).await;
    cluster.nodes[0].http().put("/v1/kv/a", "1").expect(201).await;
    Version::New.replace(&mut cluster.nodes[0]).await;
    for (node, expected_text) in cluster.nodes.iter().zip(["waits for another member", "held by this member"])
    {
        let_lead(node).await;
        wait_for_log(node, WAITS).await;
        node.http().put("/v1/queues/q", NEW_SETTING).expect_error(501, "not_implemented").await;
        let mut status = std::process::Command::new(program::path());
        let status = status
            .args(["cluster", "status", "--output=table"])
            .env("CORACLE_URL", node.url())
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&status.stdout).contains(expected_text), "{status:?}");
        assert_eq!(level(node).await, 12);
    }
    Version::New.replace(&mut cluster.nodes[1]).await;
    level_rises(&cluster.nodes[0]).await;
    cluster.nodes[0].http().put("/v1/queues/q", NEW_SETTING).expect(201).await;
}
