//! Tests migration from and to etcd: `import-etcd`, and snapshots in etcd's format. A Coracle node stands in for a
//! running etcd; `tests/etcd/moving` uses a real one.

mod interceptor;
mod other_data;
mod snapshot;

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use coracle_etcd_file::{KeyEntry, Lease, SnapshotChunks, SnapshotContents};
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::program;
use serde_json::{Value, json};
use tokio::process::Command;

use self::interceptor::{Mishap, Tap};

/// The maximum request size in bytes.
const MOST: usize = 1536 * 1024;
const OF_ETCD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../server/etcd-file/tests/etcd.db");

/// Runs the import, and returns its exit code, summary and error output.
async fn import(url: &str, source: &str, options: &[&str]) -> (i32, Value, String) {
    let mut command = Command::new(program::path());
    command.args(["import-etcd", "--timeout", "2m", "-u", url, source]).args(options);
    let output = command.env_clear().kill_on_drop(true).output().await.expect("the program starts");
    let summary = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (output.status.code().unwrap(), summary, String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Asserts that the import succeeds with these counts, and returns its error output.
async fn imports(url: &str, source: &str, options: &[&str], numbers: Value) -> String {
    let (code, summary, output) = import(url, source, options).await;
    assert_eq!(code, 0, "{output}");
    for (name, number) in numbers.as_object().unwrap() {
        assert_eq!(summary[name], *number, "{name}: {summary}");
    }
    output
}

async fn refuses(url: &str, source: &str, options: &[&str], expected: i32, expected_text: &str) {
    let (code, _, output) = import(url, source, options).await;
    assert_eq!(code, expected, "{code}: {output}");
    assert!(output.contains(expected_text), "{code}: {output}");
}

async fn ask(http: &HttpClient, path: &str, request: Value) -> Value {
    http.post(path, request.to_string()).timeout(wait::TIMEOUT).expect(200).await.json()
}

fn number(value: &Value) -> i64 {
    value.as_str().map_or(0, |text| text.parse().unwrap())
}

fn bytes(value: &Value) -> Vec<u8> {
    BASE64_STANDARD.decode(value.as_str().unwrap_or_default()).unwrap()
}

/// Returns the keys at revision `at` (0 for the latest), and the current leases.
async fn contents(http: &HttpClient, at: i64) -> SnapshotContents {
    let range = ask(http, "/v3/kv/range", json!({"key": "AA==", "range_end": "AA==", "revision": at})).await;
    let entry = |kv: &Value| KeyEntry {
        key: bytes(&kv["key"]),
        value: bytes(&kv["value"]),
        create_revision: number(&kv["create_revision"]),
        mod_revision: number(&kv["mod_revision"]),
        version: number(&kv["version"]),
        lease: number(&kv["lease"]),
    };
    let keys = range["kvs"].as_array().into_iter().flatten().map(entry).collect();
    let mut leases = Vec::new();
    for lease in ask(http, "/v3/lease/leases", json!({})).await["leases"].as_array().into_iter().flatten() {
        let ttl = number(&ask(http, "/v3/lease/timetolive", lease.clone()).await["grantedTTL"]);
        leases.push(Lease { id: number(&lease["ID"]), ttl });
    }
    leases.sort();
    SnapshotContents {
        revision: number(&range["header"]["revision"]),
        keys,
        leases,
        ..SnapshotContents::default()
    }
}

/// Asserts that all importable data was imported, and that each key was written once, above the source's revision.
async fn has(http: &HttpClient, source: &SnapshotContents) {
    let moving = |contents: &SnapshotContents| -> BTreeMap<_, _> {
        contents.keys.iter().map(|entry| (entry.key.clone(), (entry.value.clone(), entry.lease))).collect()
    };
    let here = contents(http, 0).await;
    assert!(moving(&here) == moving(source), "keys={} of {}", here.keys.len(), source.keys.len());
    assert_eq!(here.leases, source.leases);
    assert!(here.keys.iter().all(|entry| entry.version == 1 && entry.create_revision > source.revision));
}

fn entry(key: &str, value: &[u8], lease: i64) -> KeyEntry {
    KeyEntry { key: key.into(), value: value.into(), create_revision: 2, mod_revision: 2, version: 1, lease }
}

/// Returns more keys and more bytes than fit in one transaction, with and without leases.
fn many() -> SnapshotContents {
    let small = (0..700).map(|n| entry(&format!("k/{n:03}"), n.to_string().as_bytes(), (n % 4 - 1).max(0)));
    let large = (0..3).map(|n| entry(&format!("large/{n}"), &vec![n; 600_000], 0));
    let leases = [1, 2, 3].map(|id| Lease { id, ttl: 3600 * id }).to_vec();
    SnapshotContents {
        revision: 5_000_000,
        keys: small.chain(large).collect(),
        leases,
        ..SnapshotContents::default()
    }
}

fn saved(folder: &Path, contents: SnapshotContents) -> String {
    let file = folder.join("etcd.db");
    std::fs::write(&file, SnapshotChunks::new(contents, KeyEntry::borrowed).collect::<Vec<_>>().concat())
        .unwrap();
    file.to_str().unwrap().to_owned()
}

#[tokio::test]
async fn etcd_snapshot_is_imported_without_overwriting_by_default() {
    let cluster = Cluster::start(1).await;
    let url = &cluster.nodes[0].url();
    let http = cluster.nodes[0].http();
    let source = coracle_etcd_file::read(&mut std::fs::File::open(OF_ETCD).unwrap(), b"").unwrap();
    let empty = contents(http, 0).await;
    imports(url, OF_ETCD, &["--dry-run"], json!({"written": 127, "leases": 2})).await;
    assert_eq!(contents(http, 0).await, empty);

    imports(url, OF_ETCD, &["--prefix", "leased/"], json!({"keys": 2, "written": 2, "leases": 1})).await;
    let output =
        imports(url, OF_ETCD, &[], json!({"written": 125, "unchanged": 2, "source_revision": 17})).await;
    assert!(output.contains("importing 125/125"), "{output}");
    has(http, &source).await;
    assert_eq!(http.get("/v1/kv/thrice").expect(200).await.text(), "3");

    http.put("/v1/kv/thrice", "ours").expect(200).await;
    http.put("/v1/kv/leased/a", "a").expect(200).await;
    http.put("/v1/kv/other", "ours").send().await.unwrap();
    http.delete("/v1/kv/again").send().await.unwrap();
    let before = contents(http, 0).await;
    refuses(url, OF_ETCD, &[], 4, "a different value or lease: key=thrice").await;
    assert_eq!(contents(http, 0).await, before);
    imports(url, OF_ETCD, &["--overwrite"], json!({"written": 3, "only_here": 1})).await;
    imports(url, OF_ETCD, &[], json!({"written": 0, "unchanged": 127, "only_here": 1})).await;
}

#[tokio::test]
async fn an_import_that_may_be_incomplete_warns() {
    let cluster = Cluster::start(1).await;
    let url = &cluster.nodes[0].url();
    let snapshot = saved(cluster.folder(), many());
    assert!(!imports(url, &snapshot, &["--dry-run"], json!({})).await.contains("warning"));

    let output = imports(url, &snapshot, &["--prefix", "/k/"], json!({"keys": 0})).await;
    assert!(output.contains("warning: no key starts with the prefix"), "{output}");

    // A member's database is a snapshot without the checksum.
    let bytes = std::fs::read(&snapshot).unwrap();
    std::fs::write(&snapshot, &bytes[..bytes.len() - 32]).unwrap();
    let output = imports(url, &snapshot, &["--dry-run"], json!({"keys": 703})).await;
    assert!(output.contains("may be only in its write-ahead log"), "{output}");
}

#[tokio::test]
async fn a_running_source_is_read_at_one_revision() {
    let (from, to) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let from_node = &from.nodes[0];
    let to_node = &to.nodes[0];
    imports(&from_node.url(), &saved(from.folder(), many()), &[], json!({"written": 703})).await;
    let source = contents(from_node.http(), 0).await;
    let late = Mishap::Overtaken(from_node.http().delete("/v1/kv/k/600").into());
    let tap = Tap::to(from_node.address(), "/v3/kv/range", 1, late).await;
    let output = imports(&to_node.url(), &tap.url, &[], json!({"written": 703, "leases": 3})).await;
    assert!(output.contains("reading 703/703"), "{output}");
    assert!(output.contains("has been written to since"), "{output}");
    has(to_node.http(), &source).await;
}

#[tokio::test]
async fn lost_response_is_retried_on_another_node() {
    for (path, passing) in [("/v3/kv/txn", 1), ("/v3/lease/grant", 0)] {
        let cluster = Cluster::start(1).await;
        let node = &cluster.nodes[0];
        let tap = Tap::to(node.address(), path, passing, Mishap::LostAnswer).await;
        let urls = format!("{},{}", tap.url, node.url());
        imports(&urls, &saved(cluster.folder(), many()), &[], json!({"written": 703})).await;
        assert!(tap.has_struck());
        has(node.http(), &many()).await;
    }
}

#[tokio::test]
async fn concurrent_write_is_kept_and_the_import_can_be_repeated() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let file = saved(cluster.folder(), many());
    let quicker = Mishap::Overtaken(node.http().put("/v1/kv/k/603", "ours").into());
    let tap = Tap::to(node.address(), "/v3/kv/txn", 0, quicker).await;
    refuses(&tap.url, &file, &[], 4, "changed in Coracle during the import: key=k/603").await;
    assert_eq!(node.http().get("/v1/kv/k/603").expect(200).await.text(), "ours");
    node.http().delete("/v1/kv/k/603").send().await.unwrap();
    imports(&node.url(), &file, &[], json!({"keys": 703})).await;
    has(node.http(), &many()).await;
}

#[tokio::test]
async fn import_errors_are_explained() {
    let cluster = Cluster::start(1).await;
    let url = &cluster.nodes[0].url();
    let http = cluster.nodes[0].http();
    let keys = vec![
        entry("fits", &vec![0; MOST - 72], 0),
        entry("huge", &vec![0; MOST - 71], 0),
        entry("orphan", b"1", 9),
    ];
    let file = saved(cluster.folder(), SnapshotContents { revision: 2, keys, ..SnapshotContents::default() });
    refuses(url, &file, &[], 1, "a request of 1.5 MiB: key=huge").await;
    assert_eq!(contents(http, 0).await.keys, []);
    let numbers = json!({"written": 1, "too_large": 1, "lease_ended": 1});
    let output = imports(url, &file, &["--skip-too-large"], numbers).await;
    assert!(output.contains("its lease has expired in the source: key=orphan"), "{output}");

    let held = std::fs::File::open(&file).unwrap();
    held.lock().unwrap();
    refuses(url, &file, &[], 1, "a running etcd is using this file").await;
    held.unlock().unwrap();
    std::fs::write(&file, &std::fs::read(OF_ETCD).unwrap()[..10_000]).unwrap();
    refuses(url, &file, &[], 1, "truncated").await;
    refuses(url, &format!("{file}.not"), &[], 1, "No such file").await;
    refuses(url, &format!("{url}/elsewhere"), &[], 3, "etcd: there is no v3 JSON API").await;
    // Passwords on the command line are rejected, because every user of the machine could see them.
    refuses(url, url, &["--etcd-user", "root:secret"], 2, "takes only a name").await;
    refuses(url, url, &["--etcd-user", "root", "--etcd-password", "secret"], 2, "--etcd-password-file").await;
}

#[tokio::test]
async fn restored_source_is_imported_and_dry_run_rejects_a_future_revision() {
    let cluster = Cluster::start(1).await;
    let url = &cluster.nodes[0].url();
    let http = cluster.nodes[0].http();
    let at = |revision| SnapshotContents {
        revision,
        keys: vec![entry("k", b"v", 0)],
        ..SnapshotContents::default()
    };
    for options in [&["--dry-run"][..], &[]] {
        refuses(url, &saved(cluster.folder(), at(1 << 60)), options, 1, "raise the revision").await;
    }
    // A revision from an epoch that began in 2020.
    let empty = contents(http, 0).await;
    let restored = at(1_600_000_000_000_007);
    let file = saved(cluster.folder(), restored.clone());
    imports(url, &file, &["--dry-run"], json!({"written": 1})).await;
    assert_eq!(contents(http, 0).await, empty);
    imports(url, &file, &[], json!({"written": 1})).await;
    has(http, &restored).await;
}

#[tokio::test]
async fn existing_lease_with_a_different_ttl_is_not_adopted() {
    let cluster = Cluster::start(1).await;
    let url = &cluster.nodes[0].url();
    let http = cluster.nodes[0].http();
    let file = saved(cluster.folder(), many());
    ask(http, "/v3/lease/grant", json!({"ID": 2, "TTL": 600})).await;
    for option in ["--dry-run", "--overwrite"] {
        refuses(url, &file, &[option], 4, "here=600s source=7200s").await;
    }
    assert_eq!(contents(http, 0).await.keys, []);
}
