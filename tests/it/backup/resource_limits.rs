//! Tests that neither a stalled backup download nor a full disk keeps a node from serving.

use std::fs;

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::backup::BackupBenchmark;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::small_disk::SmallDisk;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::{fails, names, printed, verified};

/// More data than the buffers between the backup thread and the client can hold.
const BULK: BackupBenchmark = BackupBenchmark { bytes: 3 << 20, size: 100_000 };

/// Starts a download and then stops reading it.
async fn stalled(node: &Node) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    let mut stream = socket.connect(node.address().parse().unwrap()).await.unwrap();
    stream
        .write_all(b"GET /v1/snapshot HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    stream
}

async fn wait_for_abort(node: &Node, times: usize, why: &str) {
    wait::until(why, || async {
        let output = node.log_since_start();
        ensure!(
            output.lines().filter(|line| line.contains("backup aborted") && line.contains(why)).count()
                == times,
            "{output}"
        );
        Ok(())
    })
    .await;
}

/// Asserts that the response lacks its final chunk, which lets any HTTP client detect the truncation.
async fn is_cut(mut stream: TcpStream) {
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest).await;
    assert!(rest.len() < BULK.bytes, "{}", rest.len());
    assert!(!rest.ends_with(b"\r\n0\r\n\r\n"), "{}", rest.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_downloads_are_limited_and_a_disconnect_frees_a_slot() {
    let cluster = Cluster::start_with(1, &["--request-timeout", "1m"]).await;
    let node = &cluster.nodes[0];
    BULK.load(node.http()).await.unwrap();
    let readers = futures::future::join_all((0..4).map(|_| stalled(node))).await;
    node.http().get("/v1/snapshot").expect_error(429, "too_many_streams").await;
    node.http().put("/v1/kv/meanwhile", "1").expect(201).await;
    assert_eq!(names(&node.data().join("snapshots")), [""; 0], "no copy on the disk");
    drop(readers);
    wait_for_abort(node, 4, "the client disconnected").await;
    printed(cluster.folder(), &node.url(), "snapshot save a.snap").await;
    assert_eq!(verified(cluster.folder(), "a.snap").await["families"]["kv"]["records"], BULK.keys() + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_download_is_aborted() {
    let mut cluster = Cluster::start_with(1, &["--request-timeout", "1m"]).await;
    let node = &mut cluster.nodes[0];
    BULK.load(node.http()).await.unwrap();
    node.kill9();
    node.add_args(&["--idle-timeout", "2s"]);
    node.restart().await;
    let reader = stalled(node).await;
    // Either the backup thread detects the stalled client, or the connection is closed first.
    wait_for_abort(node, 1, "the client ").await;
    is_cut(reader).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn low_disk_space_aborts_a_backup_and_a_full_disk_rejects_it() {
    let mut cluster = Cluster::prepare(1);
    let Some(disk) = SmallDisk::in_memory(cluster.nodes[0].data(), 96) else { return };
    cluster.nodes[0].add_args(&[
        "--segment-bytes",
        "16MiB",
        "--checkpoint-interval",
        "1h",
        "--request-timeout",
        "1m",
        // On a slow machine, the stalled download would be aborted before the disk is full.
        "--idle-timeout",
        "1h",
        // History on disk would be compacted to make space for the checkpoint.
        "--history-memory",
        "64MiB",
    ]);
    cluster.nodes[0].restart().await;
    let folder = cluster.folder();
    let node = &cluster.nodes[0];
    BULK.load(node.http()).await.unwrap();
    let reader = stalled(node).await;
    // Write more than the reserved disk space. This data is in the log but not yet in a checkpoint.
    BackupBenchmark { bytes: 4 << 20, ..BULK }.load(node.http()).await.unwrap();
    // On a disk that fills gradually, the node would write that checkpoint while it still fits.
    disk.shrink_to_fit();
    disk.fill();
    node.http().delete("/v1/kv/bulk/00000000").timeout(wait::TIMEOUT).expect(200).await;
    wait_for_abort(node, 1, "running out of disk space").await;
    is_cut(reader).await;
    fails(folder, &node.url(), "snapshot save a.snap", 1, "enough disk space for the checkpoint").await;
    disk.resize(96);
    printed(folder, &node.url(), "snapshot save a.snap").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_destination_keeps_the_old_file() {
    let cluster = Cluster::start_with(1, &["--request-timeout", "1m"]).await;
    let folder = &cluster.folder().join("small");
    let node = &cluster.nodes[0];
    let Some(_disk) = SmallDisk::in_memory(folder, 1) else { return };
    BULK.load(node.http()).await.unwrap();
    fs::write(folder.join("a.snap"), "older").unwrap();
    fails(folder, &node.url(), "snapshot save a.snap", 1, "No space left").await;
    assert_eq!(fs::read(folder.join("a.snap")).unwrap(), b"older");
    assert_eq!(names(folder), ["a.snap"]);
}
