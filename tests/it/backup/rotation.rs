//! Tests the rotation of a backup directory, by the command and by the server.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::{command, fails, json, mode, names, verified};

/// Returns the revisions of the backups in a directory, oldest first.
fn revisions(folder: &Path) -> Vec<u64> {
    let revision = |name: &String| name.strip_suffix(".snap")?.rsplit_once("-r")?.1.parse().ok();
    names(folder).iter().filter_map(revision).collect()
}

async fn metric(node: &Node, name: &str) -> Option<f64> {
    let text = node.http().get("/metrics").expect(200).await.text();
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

async fn above(node: &Node, name: &str, least: f64) -> f64 {
    wait::until(name, || async { metric(node, name).await.filter(|value| *value > least).ok_or("not yet") })
        .await
}

const SUCCESS: &str = "coracle_backup_last_success_timestamp_seconds";
const FAILURES: &str = "coracle_backup_failures_total";

#[tokio::test(flavor = "multi_thread")]
async fn rotation_deletes_only_its_own_files_after_a_successful_backup() {
    let mut cluster = Cluster::start(1).await;
    let other = Cluster::start(1).await;
    let folder = &cluster.folder().to_owned();
    let url = &cluster.nodes[0].url();
    let shelf = folder.join("deep/shelf");
    let foreign = json(folder, &other.nodes[0].url(), "snapshot save deep/shelf/").await;
    assert_eq!(mode(&shelf), 0o700);
    fs::write(shelf.join("by-hand.snap"), "mine").unwrap();
    let mut saved = Vec::new();
    for n in 0..4_usize {
        cluster.nodes[0].http().put(&format!("/v1/kv/{n}"), "x").expect(201).await;
        let report = json(folder, url, "snapshot save deep/shelf --keep 2").await;
        let gone: Vec<Value> =
            n.checked_sub(2).map(|old| saved.get(old).cloned().unwrap()).into_iter().collect();
        assert_eq!(report["deleted"], Value::from(gone));
        saved.push(report["file"].clone());
    }
    for file in [&saved[2], &saved[3], &foreign["file"]] {
        verified(folder, file.as_str().unwrap()).await;
        assert_eq!(mode(&folder.join(file.as_str().unwrap())), 0o600);
    }
    let there = names(&shelf);
    assert_eq!(there.len(), 4, "{there:?}");
    assert_eq!(
        (metric(&cluster.nodes[0], SUCCESS).await, metric(&cluster.nodes[0], FAILURES).await),
        (None, None)
    );
    cluster.nodes[0].kill9();
    fails(folder, url, "snapshot save deep/shelf --keep 1", 5, "nothing is listening").await;
    assert_eq!(names(&shelf), there);
}

#[tokio::test(flavor = "multi_thread")]
async fn periodic_save_survives_an_outage() {
    let mut cluster = Cluster::start(1).await;
    let folder = &cluster.folder().to_owned();
    let url = &cluster.nodes[0].url();
    let mut saving = command(folder, url, "snapshot save shelf --keep 2 --every 1s --timeout 1s");
    let mut saving = saving.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut saved = BufReader::new(saving.stdout.take().unwrap()).lines();
    let mut output = BufReader::new(saving.stderr.take().unwrap()).lines();
    let first: Value = serde_json::from_str(&saved.next_line().await.unwrap().unwrap()).unwrap();
    assert_eq!(first["revision"], 0);
    cluster.nodes[0].kill9();
    while !output.next_line().await.unwrap().unwrap().contains("no node responded") {}
    cluster.nodes[0].restart().await;
    cluster.nodes[0].http().put("/v1/kv/a", "x").expect(201).await;
    wait::until("two newer backups", || async {
        ensure!(revisions(&folder.join("shelf")) == [1, 1], "{:?}", names(&folder.join("shelf")));
        Ok(())
    })
    .await;
    kill_process(Pid::from_raw(saving.id().unwrap().cast_signed()).unwrap(), Signal::TERM).unwrap();
    assert!(saving.wait().await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn server_rotates_backups_and_reports_their_status() {
    let mut cluster = Cluster::prepare(1);
    let shelf = cluster.folder().join("shelf");
    let node = &mut cluster.nodes[0];
    fs::write(&shelf, "in the way").unwrap();
    node.add_args(&[
        "--snapshot-dir",
        shelf.to_str().unwrap(),
        "--snapshot-every",
        "1s",
        "--snapshot-keep",
        "2",
    ]);
    node.restart().await;
    above(node, FAILURES, 0.0).await;
    assert_eq!(metric(node, SUCCESS).await, Some(0.0));
    fs::remove_file(&shelf).unwrap();
    let first = above(node, SUCCESS, 1e9).await;
    assert!(node.log_since_start().contains("backup failed"));
    node.http().put("/v1/kv/a", "x").expect(201).await;
    wait::until("two newer backups", || async {
        ensure!(revisions(&shelf) == [1, 1], "{:?}", names(&shelf));
        Ok(())
    })
    .await;
    above(node, SUCCESS, first).await;
    node.terminate().await;
    let mut there = names(&shelf);
    there.retain(|name| !name.starts_with('.'));
    assert_eq!(verified(&shelf, &there[1]).await["families"]["kv"]["records"], 1);
    assert_eq!(mode(&shelf.join(&there[1])), 0o600);

    // After a restart, the node finds the last backup and waits until the next one is due.
    node.clear_arguments();
    node.add_args(&["--snapshot-dir", shelf.to_str().unwrap(), "--snapshot-keep", "1"]);
    node.restart().await;
    above(node, SUCCESS, first).await;
    node.terminate().await;
    assert!(there.iter().all(|name| shelf.join(name).exists()));
    assert!(!node.log_since_start().contains("backup saved"));
}
