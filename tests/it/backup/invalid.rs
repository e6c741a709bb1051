//! Tests interrupted downloads, and files that are not valid backups.

use std::fs;

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::backup::BackupBenchmark;
use coracle_tests::cluster::Cluster;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{command, fails, json, names, printed, verified};

/// Starts a node and returns it with a backup that spans several chunks.
async fn node_and_backup() -> (Cluster, Vec<u8>) {
    let cluster = Cluster::start(1).await;
    BackupBenchmark { bytes: 200_000, size: 1000 }.load(cluster.nodes[0].http()).await.unwrap();
    let bytes = printed(cluster.folder(), &cluster.nodes[0].url(), "snapshot save -").await;
    (cluster, bytes)
}

/// Starts a server that responds to every request with `head` and `body`, then closes or stalls. Returns its URL.
async fn serving(head: &str, body: &[u8], closes: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let answer = [head.as_bytes(), body].concat();
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n")
                && socket.read_buf(&mut request).await.is_ok_and(|read| read > 0)
            {}
            let _ = socket.write_all(&answer).await;
            open.extend((!closes).then_some(socket));
        }
    });
    url
}

/// An HTTP/1.0 response head without a length, so only the content reveals a truncation.
const UNTIL_CLOSED: &str = "HTTP/1.0 200 OK\r\n\r\n";

fn flipped(bytes: &[u8], at: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[at] ^= 0x10;
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_download_keeps_the_old_file_and_retries_on_another_node() {
    let (cluster, good) = node_and_backup().await;
    let folder = &cluster.folder().join("here");
    let half = &good[..good.len() / 2];
    fs::create_dir(folder).unwrap();
    let chunked = format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n{:x}\r\n", good.len());
    for (url, expected_text) in [
        (serving(&chunked, half, true).await, "the download was interrupted"),
        (serving(UNTIL_CLOSED, half, true).await, "truncated"),
        (serving(UNTIL_CLOSED, &flipped(&good, 5000), true).await, "damaged"),
    ] {
        fs::write(folder.join("a.snap"), "older").unwrap();
        fails(folder, &url, "snapshot save a.snap", 5, expected_text).await;
        fails(folder, &url, "snapshot save -", 5, expected_text).await;
        assert_eq!(fs::read(folder.join("a.snap")).unwrap(), b"older");
        assert_eq!(names(folder), ["a.snap"]);
        let saved = json(folder, &format!("{url},{}", cluster.nodes[0].url()), "snapshot save a.snap").await;
        assert_eq!(saved["families"]["kv"]["records"], 200, "{expected_text}");
    }
    let older = serving("HTTP/1.0 404 Not Found\r\n\r\n", br#"{"code":"route_not_found","status":404,"title":"t","detail":"d","type":"t","retry":"never","effect":"none"}"#, true).await;
    printed(folder, &format!("{older},{}", cluster.nodes[0].url()), "snapshot save a.snap").await;
    let page = serving(UNTIL_CLOSED, b"<html>Sign in</html>", true).await;
    fails(folder, &page, "snapshot save a.snap", 1, "HTML").await;
    verified(folder, "a.snap").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_file_is_removed_on_exit_or_by_the_next_save() {
    let (cluster, good) = node_and_backup().await;
    let folder = &cluster.folder().join("here");
    let url = cluster.nodes[0].url();
    fs::create_dir(folder).unwrap();
    let hanging = serving(UNTIL_CLOSED, &good[..good.len() / 2], false).await;
    for (signal, left) in [(Signal::TERM, 1), (Signal::KILL, 2)] {
        let mut saving = command(folder, &hanging, "snapshot save never.snap --timeout 10m").spawn().unwrap();
        wait::until("a non-empty temporary file", || async {
            let draft = names(folder).into_iter().find(|name| name.ends_with(".partial"));
            ensure!(draft.is_some_and(|draft| fs::metadata(folder.join(draft)).is_ok_and(|it| it.len() > 0)));
            Ok(())
        })
        .await;
        printed(folder, &url, "snapshot save a.snap").await;
        assert_eq!(names(folder).len(), 2, "a temporary file that is being written is kept");
        kill_process(Pid::from_raw(saving.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
        assert!(!saving.wait().await.unwrap().success());
        assert_eq!(names(folder).len(), left, "{signal:?}");
    }
    printed(folder, &url, "snapshot save a.snap").await;
    assert_eq!(names(folder), ["a.snap"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_and_restore_name_what_is_wrong_with_a_file() {
    let (cluster, good) = node_and_backup().await;
    let folder = cluster.folder();
    let end = good.len();
    for (bytes, expected_text) in [
        (Vec::new(), "it is empty"),
        (good[..5].to_vec(), "truncated"),
        (good[..end / 2].to_vec(), "truncated"),
        (good[..end - 1].to_vec(), "truncated"),
        (flipped(&good, 20), "damaged: wrong checksum of the header"),
        (flipped(&good, end / 2), "damaged"),
        (flipped(&good, end - 10), "damaged: wrong checksum of the footer"),
        ([&good[..], b"\n"].concat(), "damaged: bytes after the footer"),
        (flipped(&good, 8), "newer version"),
        ([b"\x1f\x8b\x08\x00", &good[..]].concat(), "gzip"),
        (br#"{"code":"no_leader"}"#.to_vec(), "JSON"),
        (b"a letter".to_vec(), "not a Coracle snapshot"),
    ] {
        fs::write(folder.join("bad"), bytes).unwrap();
        fails(folder, "", "snapshot verify bad", 1, expected_text).await;
        fails(folder, "", "snapshot restore --replace bad --data new", 1, expected_text).await;
    }
    fails(folder, "", "snapshot restore --replace absent --data new", 1, "No such file").await;
    assert!(!folder.join("new").exists());
    fails(folder, "", "snapshot verify absent", 1, "No such file").await;
    fails(folder, "", "snapshot verify n1", 1, "directory").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_file_type_error_suggests_the_right_command() {
    let (cluster, good) = node_and_backup().await;
    let folder = cluster.folder();
    let url = &cluster.nodes[0].url();
    fs::write(folder.join("ours.snap"), good).unwrap();
    fs::copy(
        concat!(env!("CARGO_MANIFEST_DIR"), "/../server/etcd-file/tests/etcd.db"),
        folder.join("etcd.db"),
    )
    .unwrap();
    for (line, expected_text) in [
        ("snapshot verify etcd.db", "`coracle import-etcd"),
        ("snapshot restore --replace etcd.db --data new", "`coracle import-etcd"),
        ("snapshot restore --replace n1 --data new", "`coracle recover"),
        ("import-etcd ours.snap", "`coracle snapshot restore"),
        ("import-etcd n1", "`coracle recover"),
        ("recover --from ours.snap --data new", "`coracle snapshot restore"),
    ] {
        fails(folder, url, line, 1, expected_text).await;
    }
}

/// `large.snap` was saved by 0.1.1, and has 34 keys with 1 MiB of the letter `v` each.
#[tokio::test]
async fn a_backup_larger_than_the_memory_is_verified_and_not_restored() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    fs::write(folder.join("large.snap"), include_bytes!("large.snap")).unwrap();
    for (line, code, expected_text) in
        [("verify large.snap", 0, ""), ("restore --trial large.snap --data new", 1, "not enough memory")]
    {
        let mut limited = tokio::process::Command::new("sh");
        limited
            .args(["-c", &format!("ulimit -d 32000; exec \"$0\" snapshot {line}")])
            .arg(coracle_tests::program::path());
        let output = limited.current_dir(folder).output().await.unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {}: {stderr}", output.status);
        assert!(stderr.contains(expected_text), "{line}: {}: {stderr}", output.status);
    }
}
