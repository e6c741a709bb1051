//! Tests a disk that a node fills with its own data. Deletes free space, a snapshot waits for space, and the node still
//! shuts down on request.
//!
//! The log limits are set low so that the tests are short. The behavior is the same as with the defaults.

use std::time::{Duration, Instant};

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::{HttpClient, TestRequest};
use coracle_tests::node::Node;
use coracle_tests::small_disk::SmallDisk;
use rustix::process::Signal;

const SMALL: [&str; 6] =
    ["--segment-bytes", "1MiB", "--checkpoint-bytes", "2MiB", "--keep-log-bytes", "2MiB"];

/// Writes values until one is rejected for lack of space, and returns the number of accepted writes.
async fn fill(http: &HttpClient, prefix: &str) -> usize {
    let value = vec![7; 100_000];
    for n in 0..2000 {
        let reply =
            http.put(&format!("/v1/kv/{prefix}/{n:04}"), value.clone()).send().await.expect("an answer");
        if reply.status != 201 {
            assert_eq!((reply.status, reply.code().as_str()), (507, "disk_full"), "{reply:?}");
            return n;
        }
    }
    panic!("the disk does not fill")
}

/// Writes this many values, retrying each until it is accepted, and then fills the disk. Deleted data is reclaimed in
/// steps, as history and checkpoints release it, so the first rejection does not show how much space there is.
async fn fill_with_at_least(values: usize, http: &HttpClient, prefix: &str) {
    for n in 0..values {
        wait::within(&format!("value {n} of {prefix} is accepted"), Duration::from_secs(90), || async {
            let reply = http.put(&format!("/v1/kv/{prefix}/first/{n}"), vec![7; 100_000]).send().await?;
            anyhow::ensure!(reply.status < 300, "{reply:?}");
            Ok(())
        })
        .await;
    }
    fill(http, prefix).await;
}

fn gauge(metrics: &str, name: &str) -> u64 {
    let start = format!("coracle_{name} ");
    metrics.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).expect(name)
}

async fn takes_writes(http: &HttpClient) {
    wait::within("disk space is available again", Duration::from_secs(90), || async {
        let reply = http.put("/v1/kv/again", vec![1; 100_000]).send().await?;
        anyhow::ensure!(reply.status < 300, "{reply:?}");
        http.get("/readyz").send().await.and_then(|ready| {
            anyhow::ensure!(ready.status == 200, "{ready:?}");
            Ok(())
        })
    })
    .await;
}

/// Regression test: deletes freed nothing, even after a restart, because there was no space for their checkpoint.
#[tokio::test(flavor = "multi_thread")]
async fn deletes_free_space_on_a_disk_full_of_own_data() {
    let mut cluster = Cluster::prepare(1);
    let Some(_disk) = SmallDisk::in_memory(cluster.nodes[0].data(), 48) else { return };
    cluster.nodes[0].add_args(&SMALL);
    cluster.nodes[0].add_args(&["--history-bytes", "1MiB"]);
    cluster.nodes[0].restart().await;
    let http = cluster.nodes[0].http().clone();
    for (round, killed) in [false, true, false].into_iter().enumerate() {
        let prefix = format!("f{round}");
        fill_with_at_least(30, &http, &prefix).await;
        wait::within("the node reports a full disk", Duration::from_secs(90), || async {
            http.post(&format!("/v1/kv/{prefix}/more/"), vec![7; 100_000]).send().await?;
            let ready = http.get("/readyz?verbose").send().await?;
            anyhow::ensure!(ready.status == 503 && ready.text().contains("[-]space failed"), "{ready:?}");
            Ok(())
        })
        .await;
        if killed {
            cluster.nodes[0].kill9();
            cluster.nodes[0].start();
            cluster.nodes[0].wait_for_leader().await;
        }
        wait::within("all is deleted", Duration::from_secs(20), || async {
            let reply = http.delete(&format!("/v1/kv?prefix={prefix}/")).send().await?;
            anyhow::ensure!(reply.status == 200, "{reply:?}");
            anyhow::Ok(())
        })
        .await;
        takes_writes(&http).await;
    }
}

/// Regression test: the entry that authorizes a membership change was rejected for lack of space, which kept a node
/// with a larger disk from joining.
#[tokio::test(flavor = "multi_thread")]
async fn authenticated_cluster_with_a_full_disk_admits_a_member() {
    const ADMIN: &str = "cor_0123456789012345678901234567890123456789012";
    let mut cluster = Cluster::prepare(1);
    let Some(_disk) = SmallDisk::in_memory(cluster.nodes[0].data(), 48) else { return };
    cluster.nodes[0].add_args(&SMALL);
    cluster.nodes[0].restart().await;
    let http = cluster.nodes[0].http().clone();
    let by_admin = |call: TestRequest| call.header("Authorization", &format!("Bearer {ADMIN}"));
    http.post("/v1/auth/init", format!(r#"{{"token":"{ADMIN}"}}"#)).expect(201).await;
    wait::within("the disk is full", Duration::from_secs(90), || async {
        while by_admin(http.post("/v1/kv/more/", vec![7; 100_000])).send().await?.status == 201 {}
        anyhow::ensure!(http.get("/readyz?verbose").send().await?.text().contains("[-]space failed"));
        Ok(())
    })
    .await;
    let member = r#"{"name":"n9","peer":"127.0.0.1:9","client_url":"http://127.0.0.1:9"}"#;
    by_admin(http.post("/v1/members", member)).expect(201).await;
}

/// Regression test: two log segments of 64 MiB did not fit on this disk, so the node never became ready.
#[tokio::test(flavor = "multi_thread")]
async fn a_small_disk_needs_no_settings() {
    let mut cluster = Cluster::prepare(1);
    let Some(_disk) = SmallDisk::in_memory(cluster.nodes[0].data(), 100) else { return };
    cluster.nodes[0].restart().await;
    let http = cluster.nodes[0].http().clone();
    for round in 0..4 {
        fill_with_at_least(100, &http, &format!("f{round}")).await;
        // Delete a part first, so that the checkpoint in progress contains the data that is deleted next.
        for part in [format!("f{round}/first/"), "f".to_owned()] {
            http.delete(&format!("/v1/kv?prefix={part}")).expect(200).await;
            takes_writes(&http).await;
        }
    }
}

/// Regression test: shutdown on `SIGTERM` waited indefinitely for disk space.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_a_full_disk_stops_within_the_grace() {
    let mut cluster = Cluster::prepare(1);
    let Some(disk) = SmallDisk::in_memory(cluster.nodes[0].data(), 24) else { return };
    cluster.nodes[0].add_args(&SMALL);
    cluster.nodes[0].add_args(&["--shutdown-grace", "5s"]);
    cluster.nodes[0].restart().await;
    let http = cluster.nodes[0].http().clone();
    disk.fill();
    let written = fill(&http, "f").await;
    let began = Instant::now();
    cluster.nodes[0].signal(Signal::TERM);
    let status = cluster.nodes[0].wait_for_exit(Duration::from_secs(10)).await;
    println!("{written} values; stopped after {:?} with {status}", began.elapsed());
    disk.free();
    cluster.nodes[0].restart().await;
    assert_eq!(http.get("/v1/kv?count_only=true").expect(200).await.number("count"), written as u64);
}

/// openraft treats any error during a snapshot installation as fatal.
#[tokio::test(flavor = "multi_thread")]
async fn snapshot_waits_for_disk_space() {
    let mut cluster = Cluster::prepare(1);
    cluster.nodes[0].add_args(&SMALL);
    cluster.nodes[0].add_args(&["--keep-log-entries", "10"]);
    cluster.nodes[0].restart().await;
    let http = cluster.nodes[0].http().clone();
    let mut value = vec![0; 100_000];
    for n in 0..130_u32 {
        // Use incompressible values.
        let mut state = n + 1;
        for byte in &mut value {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            *byte = state.to_be_bytes()[0];
        }
        http.put(&format!("/v1/kv/s/{n}"), value.clone()).expect(201).await;
    }
    wait::within("a new member would need a snapshot", Duration::from_secs(40), || async {
        let metrics = http.get("/metrics").send().await?.text();
        // Wait until the checkpoint has nearly all values. An older one would give a snapshot small enough to fit.
        anyhow::ensure!(gauge(&metrics, "raft_purged_index") > 90, "{metrics}");
        anyhow::Ok(())
    })
    .await;
    let mut new = Node::new("n2", cluster.folder());
    new.add_args(&SMALL);
    new.add_args(&["--join", &cluster.nodes[0].url()]);
    // The disk fits the downloaded snapshot, but not the checkpoint that is built from it.
    let Some(disk) = SmallDisk::in_memory(new.data(), 28) else { return };
    new.start();
    wait::within("the new node runs out of disk space", Duration::from_secs(40), || async {
        anyhow::ensure!(new.log().contains("not enough disk space to install a snapshot"), "not yet");
        anyhow::Ok(())
    })
    .await;
    assert!(new.is_running(), "a full disk must not stop the node");
    disk.resize(200);
    new.ready().await;
    cluster.nodes.push(new);
    cluster.converged().await;
}

/// Regression test: overwrites need new space on Btrfs, so the node stopped on a full disk and could not restart.
#[tokio::test(flavor = "multi_thread")]
async fn full_btrfs_disk_is_handled() {
    let mut cluster = Cluster::prepare(1);
    let image = cluster.folder().join("image");
    let Some(disk) = SmallDisk::btrfs(cluster.nodes[0].data(), &image, 200) else { return };
    cluster.nodes[0].add_args(&SMALL);
    cluster.nodes[0].restart().await;
    let http = cluster.nodes[0].http().clone();
    // Write until log segments are reused.
    for n in 0..80 {
        http.put("/v1/kv/a", vec![n; 100_000]).expect_success().await;
    }
    disk.fill();
    let written = fill(&http, "f").await;
    http.delete("/v1/kv/a").expect(200).await;
    cluster.nodes[0].kill9();
    cluster.nodes[0].start();
    cluster.nodes[0].wait_for_leader().await;
    // The delete and the restart may have freed a little space.
    fill(&http, "g").await;
    disk.free();
    takes_writes(&http).await;
    assert_eq!(
        http.get("/v1/kv?prefix=f/&count_only=true").expect(200).await.number("count"),
        written as u64
    );
}
