//! Tests `recover` and `serve` with each part of a data directory missing, truncated, outdated or from another node.

use std::fs;
use std::path::{Path, PathBuf};

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::files;
use coracle_tests::node::Node;

use super::{coracle, lose, refusal, restore, result, save, text};

/// The log has several segments, and loses its oldest ones after each checkpoint.
const SMALL_LOG: [&str; 3] = ["--segment-bytes=16KiB", "--keep-log-entries=5", "--checkpoint-interval=1h"];

async fn write(node: &Node, prefix: &str) {
    for number in 0..40 {
        node.http().put(&format!("/v1/kv/{prefix}{number}"), "x".repeat(1000)).expect(201).await;
    }
}

/// Leaves the first node killed, with authentication enabled after its last checkpoint. Returns an older copy of its
/// directory.
async fn use_and_kill(cluster: &mut Cluster) -> PathBuf {
    let node = &mut cluster.nodes[0];
    let older = node.data().with_extension("older");
    write(node, "old").await;
    node.terminate().await;
    files::copy(node.data(), &older);
    node.restart().await;
    write(node, "checkpointed").await;
    save(node, "checkpoint.snap");
    wait::until("the log is purged", || async {
        anyhow::ensure!(!node.data().join("log/0000000000000004.log").exists());
        Ok(())
    })
    .await;
    write(node, "logged").await;
    let token = node.data().with_extension("token");
    let enabled = coracle(["-u", &node.url(), "init", text(&token)]);
    assert!(enabled.status.success(), "{enabled:?}");
    cluster.nodes.iter_mut().for_each(Node::kill9);
    older
}

/// Replaces a file or folder with a copy of `with`, or removes it if that does not exist.
fn replace(path: &Path, with: &Path) {
    drop((fs::remove_file(path), fs::remove_dir_all(path)));
    if with.is_dir() {
        files::copy(with, path);
    } else if with.exists() {
        fs::copy(with, path).unwrap();
    }
}

fn contents(folder: &Path) -> Vec<(Vec<u8>, PathBuf)> {
    files::with_suffix(folder, "").into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect()
}

/// Returns what `recover` reports of the state, or its error. It must not change the source or leave a partial result.
fn recover(from: &Path) -> Result<[String; 3], String> {
    let before = contents(from);
    let target = from.with_file_name("recovered");
    let output = coracle(["recover", "--from", text(from), "--data", text(&target)]);
    assert!(contents(from) == before, "the source has changed");
    if !output.status.success() {
        assert!(!target.exists() || contents(&target).is_empty());
        return Err(refusal(&output));
    }
    fs::remove_dir_all(target).unwrap();
    Ok(["auth_enabled", "revision", "index"].map(|field| result(&output).0[field].to_string()))
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_is_complete_or_names_the_damaged_part() {
    let mut cluster = Cluster::start_with(3, &SMALL_LOG).await;
    let older = use_and_kill(&mut cluster).await;
    let [intact, peer] = ["intact", "peer"].map(|name| cluster.folder().join(name));
    fs::rename(cluster.nodes[0].data(), &intact).unwrap();
    fs::rename(cluster.nodes[1].data(), &peer).unwrap();
    let mut foreign = Cluster::start_with(1, &SMALL_LOG).await;
    use_and_kill(&mut foreign).await;
    // The same flags bootstrap a cluster with the same IDs.
    lose(&mut cluster.nodes[2]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.ready().await;
    fs::rename(&older, older.with_extension("kept")).unwrap();
    fs::remove_file(older.with_extension("token")).unwrap();
    let older = use_and_kill(&mut cluster).await.with_extension("kept");

    // The reserved space is large, and holds no data.
    fs::remove_file(intact.join("state/RESERVE")).unwrap();
    let damaged = cluster.folder().join("damaged");
    let complete = recover(&intact).unwrap();
    assert_eq!(complete[0], "true");
    let check = |what: &str, damage: &dyn Fn()| {
        files::restore(&intact, &damaged);
        damage();
        let recovered = recover(&damaged);
        println!("{what}: {recovered:?}");
        match &recovered {
            Ok(state) => assert_eq!(*state, complete, "{what}"),
            Err(error) => assert!(error.contains(text(&damaged)), "{what}: {error}"),
        }
        recovered.is_ok()
    };
    let all = files::with_suffix(&intact, "");
    let names: Vec<_> = all.iter().map(|path| text(path.strip_prefix(&intact).unwrap())).collect();
    let groups = ["state", "log", "log HIGH-WATER", "log HIGH-WATER state"];
    let missing = cluster.folder().join("missing");
    for parts in names.iter().chain(&groups) {
        // An older copy of everything is a valid directory.
        let older = (parts != &groups[3]).then_some(&*older);
        for source in [&missing, &peer, foreign.nodes[0].data()].into_iter().chain(older) {
            check(&format!("{parts} from {}", source.display()), &|| {
                parts.split(' ').for_each(|part| replace(&damaged.join(part), &source.join(part)));
            });
        }
    }
    for (name, path) in names.iter().zip(&all) {
        let bytes = fs::read(path).unwrap();
        let used = files::used_length(path);
        for length in [0, used / 2, used.saturating_sub(200)] {
            check(&format!("{name} cut to {length}"), &|| {
                fs::write(damaged.join(name), &bytes[..length]).unwrap();
            });
        }
    }
    for part in ["state", "IDENTITY", "log"] {
        let twin = cluster.nodes[0].data().join(part);
        assert!(!check(&format!("{part} with the same IDs"), &|| replace(&damaged.join(part), &twin)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_refuses_a_directory_that_lost_its_log_with_the_high_water_mark() {
    let mut cluster = Cluster::start_with(1, &SMALL_LOG).await;
    let older = use_and_kill(&mut cluster).await;
    let node = &mut cluster.nodes[0];
    let missing = older.with_extension("missing");
    for (parts, source) in [("log HIGH-WATER", &older), ("log HIGH-WATER", &missing), ("state", &missing)] {
        parts.split(' ').for_each(|part| replace(&node.data().join(part), &source.join(part)));
        let output = node.expect_start_failure().await;
        assert!(output.contains("the log is missing"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoint_of_a_restore_is_recovered_without_the_log() {
    let mut cluster = Cluster::start_with(1, &SMALL_LOG).await;
    let node = &mut cluster.nodes[0];
    let revision = node.http().put("/v1/kv/kept", "x").expect(201).await.revision();
    let backup = save(node, "backup.snap");
    let target = node.data().with_file_name("recovered");
    lose(node);
    result(&restore(&backup, node, &[]));
    node.restart().await;
    node.kill9();
    let output = coracle(["recover", "--without-log", "--from", text(node.data()), "--data", text(&target)]);
    assert!(result(&output).0["revision"].as_u64() >= Some(revision));
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_directory_without_its_checkpoint_is_not_an_empty_cluster() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    let backup = save(node, "backup.snap");
    lose(node);
    result(&restore(&backup, node, &[]));
    fs::write(node.data().join("REPLACED"), "by a test").unwrap();
    assert!(recover(node.data()).unwrap_err().contains("was replaced"));
    fs::remove_file(node.data().join("REPLACED")).unwrap();
    recover(node.data()).unwrap();

    fs::remove_dir_all(node.data().join("state")).unwrap();
    assert!(recover(node.data()).unwrap_err().contains("the checkpoint is missing"));
    assert!(node.expect_start_failure().await.contains("the checkpoint is missing"));
}
