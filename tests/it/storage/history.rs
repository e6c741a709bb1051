//! Tests the history on disk: it survives restarts and damage, reaches new members, and gives way on a small disk.

use std::fs;
use std::time::Instant;

use anyhow::ensure;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;
use coracle_tests::small_disk::SmallDisk;

/// Flags with which all history is on disk, and a new member needs a snapshot.
const ON_DISK: [&str; 4] =
    ["--history-memory=0", "--segment-bytes=1MiB", "--checkpoint-interval=200ms", "--keep-log-entries=1"];

/// Overwrites the key `k` with the numbers from 0, and returns the revision of each write.
pub(crate) async fn write_versions(http: &HttpClient, count: usize) -> Vec<u64> {
    let mut revisions = Vec::new();
    for number in 0..count {
        let reply = http.put("/v1/kv/k", number.to_string()).send().await.expect("a response");
        assert!(reply.status < 300, "{reply:?}");
        revisions.push(reply.revision());
    }
    revisions
}

/// Asserts that the node returns every version that [`write_versions`] wrote.
pub(crate) async fn has_versions(node: &Node, revisions: &[u64]) {
    for (number, revision) in revisions.iter().enumerate() {
        let reply = node.http().get(&format!("/v1/kv/k?format=raw&revision={revision}")).expect(200).await;
        assert_eq!(reply.text(), number.to_string(), "revision {revision} on {}", node.name);
    }
}

async fn history(node: &Node, field: &str) -> u64 {
    node.status().await.unwrap()["history"][field].as_u64().expect(field)
}

async fn wait_for_backfill(node: &Node) {
    wait::until(&format!("{} has fetched the history", node.name), || async {
        ensure!(node.log_since_start().contains("no history is missing on this node"), "not logged yet");
        Ok(())
    })
    .await;
    assert_eq!(history(node, "missing_changes").await, 0);
}

/// Overwrites one key with incompressible values.
async fn write_large(http: &HttpClient, count: usize, bytes: usize) {
    let mut state = 1_u32;
    let mut random = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    };
    let value: Vec<u8> = (0..bytes).map(|_| random()).collect();
    for _ in 0..count {
        wait::until("the write is accepted", || async {
            let reply = http.put("/v1/kv/large", value.clone()).send().await?;
            ensure!(reply.status < 300, "{reply:?}");
            Ok(())
        })
        .await;
    }
}

/// Starts a member that gets its state from a snapshot.
async fn join(cluster: &Cluster) -> Node {
    let first = &cluster.nodes[0];
    wait::until("a new member would need a snapshot", || async {
        first.http().put("/v1/kv/other", "x").send().await?;
        ensure!(first.metric("raft_purged_index").await > 0, "the log is complete");
        Ok(())
    })
    .await;
    let mut new = Node::new("n2", cluster.folder()).with_args(&ON_DISK).with_args(&["--join", &first.url()]);
    new.restart().await;
    new
}

#[tokio::test(flavor = "multi_thread")]
async fn history_survives_a_restart_and_a_crash() {
    let mut cluster = Cluster::start_with(1, &ON_DISK).await;
    let node = &mut cluster.nodes[0];
    let first = write_versions(node.http(), 20).await;
    node.terminate().await;
    node.restart().await;
    let second = write_versions(node.http(), 20).await;
    node.kill9();
    node.restart().await;
    has_versions(node, &first).await;
    has_versions(node, &second).await;
    assert_eq!((history(node, "memory_bytes").await, history(node, "changes").await), (0, second[19]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_fetches_the_history() {
    let cluster = Cluster::start_with(1, &ON_DISK).await;
    let revisions = write_versions(cluster.nodes[0].http(), 20).await;
    // More than one response of the backfill holds.
    write_large(cluster.nodes[0].http(), 8, 300_000).await;
    let mut new = join(&cluster).await;
    wait_for_backfill(&new).await;
    has_versions(&new, &revisions).await;
    new.terminate().await;
    new.restart().await;
    has_versions(&new, &revisions).await;
}

/// No member has the history here, so the new one must serve without it.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_serves_without_the_history_until_it_is_given_up() {
    let mut cluster = Cluster::start_with(1, &ON_DISK).await;
    let first = &mut cluster.nodes[0];
    let revisions = write_versions(first.http(), 5).await;
    first.terminate().await;
    fs::remove_dir_all(first.data().join("history")).unwrap();
    first.restart().await;
    let new = join(&cluster).await;
    let old = format!("/v1/kv/k?revision={}", revisions[0]);
    assert_eq!(new.http().get("/v1/kv/k").expect(200).await.text(), "4");
    let reply = new.http().get(&old).expect_error(503, "not_ready").await;
    assert_eq!(reply.string("reason"), "history_unavailable");
    assert!(new.metric("history_missing_changes").await >= 5);
    let later = write_versions(new.http(), 3).await;
    wait::within("the lost history is compacted", 3 * TIMEOUT, || async {
        ensure!(history(&new, "missing_changes").await == 0, "changes are missing");
        Ok(())
    })
    .await;
    new.http().get(&old).expect_error(410, "compacted").await;
    has_versions(&new, &later).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_block_is_fetched_again() {
    let mut cluster = Cluster::start_with(3, &ON_DISK).await;
    let revisions = write_versions(cluster.nodes[0].http(), 20).await;
    cluster.converged().await;
    let node = &mut cluster.nodes[2];
    // A node that was slow to start has received a snapshot, and fetches the history afterwards.
    wait::until("the node has all history", || async {
        ensure!(history(node, "missing_changes").await == 0, "changes are missing");
        Ok(())
    })
    .await;
    node.terminate().await;
    let files = fs::read_dir(node.data().join("history")).unwrap().map(|entry| entry.unwrap().path());
    for path in files.filter(|path| path.extension().is_some_and(|extension| extension == "seg")) {
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&path, bytes).unwrap();
    }
    node.restart().await;
    for (number, revision) in revisions.iter().enumerate() {
        let reply =
            node.http().get(&format!("/v1/kv/k?format=raw&revision={revision}")).send().await.unwrap();
        assert!(reply.status == 503 || reply.text() == number.to_string(), "{reply:?}");
    }
    wait_for_backfill(node).await;
    has_versions(node, &revisions).await;
    assert!(node.metric("history_damaged_blocks_total").await > 0);
}

/// The writes are larger in total than the history in memory, so they must not displace other changes.
#[tokio::test(flavor = "multi_thread")]
async fn large_writes_leave_the_history_of_other_keys() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let revisions = write_versions(node.http(), 2).await;
    write_large(node.http(), 90, 900_000).await;
    has_versions(node, &revisions).await;
    assert_eq!(node.metric("history_changes").await, 92);
    assert!(node.metric("history_bytes").await > 80_000_000);
    assert!(node.metric("history_memory_bytes").await <= 4 << 20);
    let settings = &node.status().await.unwrap()["settings"];
    assert_eq!(
        (settings["history_age"].as_str(), settings["history_bytes"].as_u64()),
        (Some("24h"), Some(2 << 30))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_limit_compacts_the_history_on_every_member() {
    let cluster = Cluster::start_with(3, &ON_DISK).await;
    let node = &cluster.nodes[0];
    let revisions = write_versions(node.http(), 9).await;
    let each = history(node, "bytes").await / 8;
    let by_size = format!(r#"{{"history_bytes":{}}}"#, 3 * each);
    let limits = [(r#"{"history_count":6}"#, 6), (&by_size, 3), (r#"{"history_age":"1ms"}"#, 0)];
    for (setting, kept) in limits {
        node.http().post("/v1/settings", setting.to_owned()).expect(200).await;
        wait::until(&format!("{setting} keeps {kept} changes"), || async {
            for member in &cluster.nodes {
                let status = member.status().await?;
                ensure!(status["compact_revision"] == revisions[8] - kept, "{status}");
            }
            Ok(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_smallest_disk_limits_the_default_history() {
    let mut cluster = Cluster::prepare(2);
    let Some(_disk) = SmallDisk::in_memory(cluster.nodes[1].data(), 64) else { return };
    for node in &mut cluster.nodes {
        node.add_args(&ON_DISK);
        node.start();
    }
    cluster.ready().await;
    let large = &cluster.nodes[0];
    let id = large.status().await.unwrap()["member_id"].as_str().unwrap().to_owned();
    wait::until("the member with the large disk leads", || async {
        large.http().post(&format!("/v1/members/{id}/transfer"), "").send().await?;
        ensure!(large.status().await?["leader"] == *id, "another member leads");
        Ok(())
    })
    .await;
    write_large(large.http(), 60, 200_000).await;
    let revisions = write_versions(large.http(), 3).await;
    wait::until("the history fits an eighth of the small disk", || async {
        let bytes = history(large, "bytes").await;
        ensure!((1 << 20..9 << 20).contains(&bytes), "bytes={bytes}");
        Ok(())
    })
    .await;
    has_versions(&cluster.nodes[1], &revisions).await;

    // An explicit size may exceed that share.
    large.http().post("/v1/settings", r#"{"history_bytes":"14MiB"}"#).expect(200).await;
    write_large(large.http(), 80, 200_000).await;
    wait::until("the history has the explicit size", || async {
        let bytes = history(large, "bytes").await;
        ensure!((13 << 20..=14 << 20).contains(&bytes), "bytes={bytes}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unlimited_history_gives_way_to_writes() {
    let mut cluster = Cluster::prepare(1);
    let Some(_disk) = SmallDisk::in_memory(cluster.nodes[0].data(), 32) else { return };
    let node = &mut cluster.nodes[0];
    node.add_args(&ON_DISK);
    node.add_args(&["--etcd-history"]);
    node.restart().await;
    write_large(node.http(), 200, 200_000).await;
    let status = node.status().await.unwrap();
    assert_eq!(status["settings"]["history_bytes"], 9_007_199_254_740_991_u64);
    assert!(status["compact_revision"].as_u64().unwrap() > 0, "{status}");
    assert!(node.log().contains("compacting history early"));
}

#[tokio::test(flavor = "multi_thread")]
async fn history_makes_space_when_other_files_fill_every_disk() {
    let mut cluster = Cluster::prepare(3);
    let disks = cluster.nodes.iter().map(|node| SmallDisk::in_memory(node.data(), 128));
    let Some(disks) = disks.collect::<Option<Vec<_>>>() else { return };
    for node in &mut cluster.nodes {
        node.add_args(&ON_DISK);
        node.add_args(&["--etcd-history"]);
        node.start();
    }
    cluster.ready().await;
    write_large(cluster.nodes[0].http(), 120, 200_000).await;
    assert_eq!(
        cluster.nodes[0].status().await.unwrap()["compact_revision"],
        0,
        "more than the default share stays"
    );
    disks.iter().for_each(SmallDisk::fill);
    write_large(cluster.nodes[0].http(), 120, 200_000).await;
    cluster.converged().await;
    assert!(cluster.nodes[0].status().await.unwrap()["compact_revision"].as_u64().unwrap() > 0);
}

/// Regression test: the leader kept compacting for as long as new writes arrived, and each time every node read its archive.
#[tokio::test]
async fn a_count_limit_is_applied_periodically_and_not_after_each_write() {
    let cluster = Cluster::start_with(3, &["--history-memory=0", "--history-count=10"]).await;
    let node = &cluster.nodes[0];
    let applied = async || node.status().await.unwrap()["applied_index"].as_u64().unwrap();
    let started = Instant::now();
    let before = applied().await;
    // With several writers and a replication delay, new writes often arrive before a compaction has been applied.
    let clients = (0..16).map(|_| async { write_versions(node.http(), 300).await.len() as u64 });
    let writes: u64 = futures::future::join_all(clients).await.into_iter().sum();
    let others = applied().await - before - writes;
    // The leader's tasks run 12 times a second in all, and a few entries follow startup. A slower machine only loosens this bound.
    let periodic = 10 + 12 * u64::try_from(started.elapsed().as_millis()).unwrap() / 1000;
    assert!((1..=periodic).contains(&others), "{others} other entries, of at most {periodic}");
}

/// Starts a node that has two sealed segments. Also returns the first revision of each.
async fn with_two_segments() -> (Cluster, Vec<u64>) {
    let mut cluster = Cluster::start_with(1, &[&ON_DISK[..], &["--request-timeout=3s"]].concat()).await;
    let mut revisions = Vec::new();
    for _ in 0..2 {
        revisions.push(write_versions(cluster.nodes[0].http(), 5).await[0]);
        cluster.nodes[0].terminate().await;
        cluster.nodes[0].restart().await;
    }
    (cluster, revisions)
}

/// Sends the requests that search the history only for a detail of their response.
async fn serves_the_current_state(http: &HttpClient) {
    let renewal = http.post("/v1/services/web/instances/gone/renew", "").expect(404).await;
    assert_eq!(renewal.json()["code"], "instance_not_found");
    http.get("/v1/sessions/00000000000000ff").expect(404).await;
    http.get("/v1/kv?prefix=quiet/&after=1&wait=10m").expect(200).await;
    http.get("/v1/queues?attention=true").expect(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_segment_does_not_fail_requests_about_the_current_state() {
    let (mut cluster, _) = with_two_segments().await;
    let node = &mut cluster.nodes[0];
    node.kill9();
    fs::remove_file(node.data().join("history/0000000000000001.seg")).unwrap();
    node.restart().await;
    serves_the_current_state(node.http()).await;
    assert!(history(node, "missing_changes").await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_that_never_finish_delay_no_others_and_time_out() {
    let (cluster, revisions) = with_two_segments().await;
    let node = &cluster.nodes[0];
    let http = cluster.nodes[0].http();
    let stalled = revisions[0];
    // Opening a FIFO blocks, like a read from a disk that hangs.
    let index = node.data().join("history/0000000000000001.idx");
    fs::remove_file(&index).unwrap();
    assert!(std::process::Command::new("mkfifo").arg(&index).status().unwrap().success());
    let watch = format!(r#"{{"create_request":{{"key":"aw==","start_revision":{stalled}}}}}"#);
    let watches = futures::future::join_all((0..4).map(|_| http.post("/v3/watch", watch.clone()).send()));
    let requests = async {
        serves_the_current_state(http).await;
        has_versions(node, &revisions[1..]).await;
        let (native, etcd) = tokio::join!(
            http.get(&format!("/v1/kv/k?revision={stalled}")).expect(503),
            http.post("/v3/kv/range", format!(r#"{{"key":"aw==","revision":{stalled}}}"#)).expect(503),
        );
        assert_eq!(native.json()["reason"], "history_unavailable");
        assert!(etcd.text().contains("--request-timeout"), "{etcd:?}");
    };
    tokio::select! {
        ended = watches => panic!("the watches ended before the requests: {ended:?}"),
        () = requests => {}
    }
}
