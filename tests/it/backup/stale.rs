//! Tests what still works without a majority: every read command with `--stale`, export, and backup.

use std::fs;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::{command, fails, json, live_with_every_family, printed, verified};

/// Read commands, each with text that it prints for the data of `every-family.sh`.
const LOOKS: &[(&str, &str)] = &[
    ("kv get app/color", "red"),
    ("kv ls app/", "app/json"),
    ("kv tree app/", "json"),
    ("kv history app/color", "blue"),
    ("session ls", "ann"),
    ("lock ls", "deploy"),
    ("lock show deploy", "ann"),
    ("semaphore ls", "gpu"),
    ("semaphore show gpu", "gpu"),
    ("election ls", "cron"),
    ("election show cron", "ann:7000"),
    ("queue ls", "mail"),
    ("queue show mail", "mail"),
    ("queue peek mail", "once"),
    ("queue config jobs", "priority"),
    ("topic ls", "orders.paid"),
    ("topic show settings", "settings"),
    ("topic config settings", "max_per_key"),
    ("topic subscription ls settings", "one"),
    ("topic subscription show settings one", "exclusive"),
    ("service ls", "web"),
    ("service show web", "10.0.0.7"),
    ("service pick web", "10.0.0."),
    ("service config web", "0.5"),
    ("barrier ls", "step"),
    ("barrier show step", "cyclic"),
    ("latch ls", "nightly"),
    ("latch show nightly", "nightly"),
    ("counter ls", "ids"),
    ("counter get ids", "100"),
    ("group ls", "workers"),
    ("group show workers", "w2"),
    ("fence ls", "ledger"),
    ("fence show ledger", "811"),
    ("rate ls", "mail"),
    ("rate show mail", "1/24h"),
    ("schedule ls", "launch"),
    ("schedule show launch", "2200-01-01"),
    ("cluster status", "cluster_id"),
    ("cluster members", "n3"),
    ("hash", "hash"),
    ("version", "server"),
];

const STREAMS: &[(&str, &str)] = &[
    ("kv watch app/color", "red"),
    ("election observe cron", "ann:7000"),
    ("service watch web", "10.0.0.7"),
    ("topic sub settings --from first", "eu"),
    ("events --family fences --after 1", "ledger"),
];

#[tokio::test(flavor = "multi_thread")]
async fn last_node_serves_stale_reads_exports_and_backups() {
    let mut cluster = Cluster::start(3).await;
    let last = cluster.follower().await;
    let folder = &cluster.folder().to_owned();
    let url = &cluster.nodes[last].url();
    live_with_every_family(url).await;
    let (revision, hash) = cluster.converged().await;
    cluster.nodes[(last + 1) % 3].kill9();
    cluster.nodes[(last + 2) % 3].kill9();
    let save = "snapshot save a.snap --timeout 1s";
    let get = "kv get app/color --timeout 20s";
    tokio::join!(fails(folder, url, save, 5, "add --stale"), fails(folder, url, get, 5, "add --stale"));
    assert!(!folder.join("a.snap").exists());

    for (read_command, shows) in LOOKS {
        let stdout = printed(folder, url, &format!("{read_command} --stale")).await;
        assert!(
            String::from_utf8_lossy(&stdout).contains(shows),
            "{read_command}: {}",
            String::from_utf8_lossy(&stdout)
        );
    }
    let session = json(folder, url, "session ls --stale").await[0]["id"].clone();
    let show = format!("session show {} --stale", session.as_str().unwrap());
    assert_eq!(json(folder, url, &show).await["id"], session);
    for (stream, shows) in STREAMS {
        let mut following = command(folder, url, &format!("{stream} --stale"));
        let mut following = following.stdout(std::process::Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(following.stdout.take().unwrap()).lines();
        let seen = async { while !lines.next_line().await.unwrap().expect(stream).contains(shows) {} };
        tokio::time::timeout(wait::TIMEOUT, seen).await.expect(stream);
    }
    printed(folder, url, "kv export keys --prefix app/ --stale").await;
    assert_eq!(fs::read(folder.join("keys/color")).unwrap(), b"red");
    for change in ["kv put a b", "kv edit app/color", "lock deploy -- true", "queue receive mail"] {
        let reason = if change.starts_with("kv edit") { "only to reads" } else { "allows only reads" };
        fails(folder, url, &format!("--stale {change}"), 2, reason).await;
    }

    // This must also work after a restart, as after a power cut that destroyed two disks.
    for life in ["first", "second"] {
        printed(folder, url, "snapshot save a.snap --stale --timeout 1m").await;
        let found = verified(folder, "a.snap").await;
        assert_eq!(found["revision"], revision, "{life}: {found}");
        assert_eq!(found["state_hash"], *hash, "{life}: {found}");
        cluster.nodes[last].kill9();
        cluster.nodes[last].start();
    }
}
