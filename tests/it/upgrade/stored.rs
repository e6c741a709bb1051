//! Passes a state with every resource type between two versions, as a data directory and as a snapshot.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::program::Release;
use serde_json::Value;

use super::{
    Version, has_newer_level, level, level_rises, rejects_newer_data, start_release, stop, wait_for_log,
};
use crate::storage::formats::{fixtures, missing, query, recorded};

/// Retains so little log that a new member needs a snapshot.
const FORGETFUL: [&str; 2] = ["--keep-log-entries=1", "--checkpoint-interval=200ms"];
/// The scripts that store data, each with the feature level that it needs.
const SCRIPTS: [(u64, &str); 7] = [
    (1, "every-family.sh"),
    (6, "etcd-and-users.sh"),
    (7, "owners-and-tombstones.sh"),
    (8, "versions-and-flow.sh"),
    (9, "run-attempts.sh"),
    (11, "forwarding-and-losses.sh"),
    (12, "traces-and-kept-overrides.sh"),
];

/// A node's responses for each resource type, by path.
struct Answers(BTreeMap<String, Value>);

impl Answers {
    /// Stores every resource type that `release` has, and makes the requests that were recorded with its fixtures.
    async fn after_a_life(node: &Node, release: Release) -> Self {
        for (_, script) in SCRIPTS.into_iter().filter(|(level, _)| *level <= release.level) {
            let output = Command::new("bash").arg(fixtures().join(script)).arg(node.url()).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        let expected = recorded(release, "stopped");
        let then = &expected["hash"]["revision"];
        let now = node.state().await.unwrap().0;
        let mut answers = BTreeMap::new();
        for path in expected["answers"].as_object().unwrap().keys() {
            let path = path.replace(&format!("revision={then}"), &format!("revision={now}"));
            let mut answer = query(node, &path).await;
            answer.as_object_mut().map(|members| (members.remove("revision"), members.remove("header")));
            drop_what_time_changes(&mut answer);
            answers.insert(path, answer);
        }
        Self(answers)
    }

    async fn are_those_of(&self, node: &Node) {
        for (path, was) in &self.0 {
            assert_eq!(missing(was, &query(node, path).await, path), None);
        }
    }
}

fn drop_what_time_changes(answer: &mut Value) {
    match answer {
        Value::Object(members) => {
            members.retain(|name, value| match name.as_str() {
                "valid_for" | "oldest_age" | "age" | "TTL" => false,
                // In etcd's v2 API it counts down. In `/v1` it is a duration that does not.
                "ttl" => !value.is_number(),
                _ => true,
            });
            members.values_mut().for_each(drop_what_time_changes);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_what_time_changes),
        _ => {}
    }
}

with_last_release!(either_version_opens_a_directory_until_the_level_rises);
async fn either_version_opens_a_directory_until_the_level_rises(release: Release, old: Version<'_>) {
    let mut cluster = start_release(release, old, 1, &[]).await;
    let node = &mut cluster.nodes[0];
    let answers = Answers::after_a_life(node, release).await;
    // Each version reads what the other wrote: from the log after a kill, otherwise from the checkpoint.
    for (round, version) in [Version::Holding, old, Version::Holding, old].into_iter().enumerate() {
        node.http().post("/v1/counters/rounds/add", "").expect(200).await;
        let state = node.state().await.unwrap();
        if round < 2 {
            node.kill9();
        } else {
            stop(node).await;
        }
        version.install(node);
        node.restart().await;
        assert_eq!(node.state().await.unwrap(), state, "round {round}");
        answers.are_those_of(node).await;
    }
    Version::New.replace(node).await;
    level_rises(node).await;
    answers.are_those_of(node).await;
    let has_risen = has_newer_level(node, release).await;
    node.kill9();
    old.install(node);
    if has_risen {
        rejects_newer_data(node).await;
    } else {
        node.restart().await;
        answers.are_those_of(node).await;
    }
}

/// Adds a second member of this version, which receives its state as a snapshot.
async fn join_by_snapshot(cluster: &mut Cluster, version: Version<'_>) {
    let leader = &cluster.nodes[0];
    // The leader purges its log after a checkpoint.
    wait::until("the leader has written some checkpoints", || async {
        leader.http().put("/v1/kv/filler", "x").send().await?;
        let metrics = leader.http().get("/metrics").send().await?.text();
        let written = metrics.lines().find_map(|line| line.strip_prefix("coracle_checkpoints_total "));
        ensure!(written.unwrap().parse::<u64>()? >= 4, "{written:?}");
        Ok(())
    })
    .await;
    let mut node = Node::new("n2", cluster.folder()).with_args(&["--join", &leader.url()]);
    version.install(&mut node);
    node.restart().await;
    wait_for_log(&node, "snapshot installed").await;
    cluster.nodes.push(node);
    cluster.converged().await;
}

with_last_release!(either_version_installs_a_snapshot_of_the_other);
async fn either_version_installs_a_snapshot_of_the_other(release: Release, old: Version<'_>) {
    for (sender, receiver) in [(old, Version::New), (Version::Holding, old)] {
        let mut cluster = start_release(release, old, 1, &FORGETFUL).await;
        let answers = Answers::after_a_life(&cluster.nodes[0], release).await;
        sender.replace(&mut cluster.nodes[0]).await;
        join_by_snapshot(&mut cluster, receiver).await;
        answers.are_those_of(&cluster.nodes[1]).await;
        assert_eq!(level(&cluster.nodes[0]).await, release.level);
        // A directory that the new version created can be rolled back too.
        old.replace(&mut cluster.nodes[1]).await;
        cluster.converged().await;
    }
}
