//! Tests that an unread log or stream neither blocks a node nor fills its memory.

use std::fs::{self, File};
use std::io::Read;
use std::process::Command;

use anyhow::ensure;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use futures::future::join_all;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

const MIB: u64 = 1 << 20;
const LARGE: usize = 1 << 20;

/// Returns the value of a metric.
async fn figure(http: &HttpClient, name: &str) -> anyhow::Result<u64> {
    let metrics = http.get("/metrics").send().await?.text();
    let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.and_then(|number| number.parse().ok()).ok_or_else(|| anyhow::anyhow!("no {name} in {metrics}"))
}

/// A pipe holds 64 KiB, and then writes block. This happens with Ctrl-S, `less` or a hung log collector.
#[tokio::test(flavor = "multi_thread")]
async fn unread_log_does_not_block_the_node() {
    let mut cluster = Cluster::prepare(1);
    let log = cluster.folder().join("n1.log");
    assert!(Command::new("mkfifo").arg(&log).status().expect("mkfifo").success());
    let mut pipe = File::options().read(true).write(true).open(&log).expect("a pipe");
    let node = &mut cluster.nodes[0];
    node.add_args(&["--quota", "1KiB"]);
    node.start();
    fs::remove_file(&log).expect("its name is not needed any more");
    node.ready().await;
    let http = node.http().clone();
    // Wait for the quota first, because a value accepted before it could be overwritten indefinitely.
    wait::until("the quota is in force", || async {
        let quota = http.get("/v1/limits").send().await?.number("quota_bytes");
        ensure!(quota == 1024, "{quota}");
        Ok(())
    })
    .await;
    fill(&http, 0).await;
    http.get("/livez").expect(200).await;

    // When reading resumes, the log reports the dropped lines.
    let missing = tokio::task::spawn_blocking(move || {
        let mut text = String::new();
        let mut part = vec![0; 64 * 1024];
        while !text.contains("log lines were dropped") {
            let read = pipe.read(&mut part).expect("lines");
            text += &String::from_utf8_lossy(&part[..read]);
        }
        pipe
    });
    let _pipe = tokio::time::timeout(TIMEOUT, missing)
        .await
        .expect("the log reports the number of dropped lines")
        .expect("no panic");

    let dropped = figure(&http, "coracle_log_lines_dropped_total").await.expect("a number");
    fill(&http, dropped).await;
    node.terminate().await;
}

/// Sends requests that are rejected and logged, until more than `before` log lines have been dropped.
async fn fill(http: &HttpClient, before: u64) {
    wait::until("log lines are dropped", || async {
        let puts = (0..200).map(|_| http.put("/v1/kv/a", vec![b'x'; 2000]).send());
        for reply in join_all(puts).await {
            let reply = reply?;
            ensure!(reply.status == 507, "{reply:?}");
        }
        let dropped = figure(http, "coracle_log_lines_dropped_total").await?;
        ensure!(dropped > before, "{dropped}");
        Ok(())
    })
    .await;
}

/// Regression test: each stream buffered all of its pending data, in the node and again in the kernel.
#[tokio::test(flavor = "multi_thread")]
async fn unread_streams_use_little_memory() {
    const STREAMS: u64 = 300;
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let http = node.http();
    http.put("/v1/kv/large", vec![b'a'; LARGE]).expect(201).await;
    let mut reader = http.watch("/v1/kv/large?watch=true").await;
    reader.until("synced", TIMEOUT).await;
    let before = node.resident_bytes();
    let mut unread = Vec::new();
    for _ in 0..STREAMS {
        let mut stream = TcpStream::connect(node.address()).await.expect("a connection");
        let request = b"GET /v1/kv?prefix=&watch=true HTTP/1.1\r\nHost: localhost\r\n\r\n";
        stream.write_all(request).await.expect("sent");
        unread.push(stream);
    }
    wait::until("all streams are open", || async {
        let open = figure(http, "coracle_watch_streams").await?;
        ensure!(open == STREAMS + 1, "{open}");
        Ok(())
    })
    .await;
    for byte in b'b'..b'f' {
        http.put("/v1/kv/large", vec![byte; LARGE]).timeout(TIMEOUT).expect(200).await;
        let change = reader.until("change", TIMEOUT).await;
        let value = change["events"][0]["value"].as_str().expect("a value");
        assert_eq!(value.len(), LARGE);
        assert_eq!(value.as_bytes()[0], byte);
    }
    let grown = node.resident_bytes().saturating_sub(before);
    assert!(grown < 150 * MIB, "{} MiB more for {STREAMS} streams of 1 MiB values", grown / MIB);
}
