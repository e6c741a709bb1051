//! Tests what a backup contains, which nodes can serve it, and that an incomplete file never looks like a valid backup.

mod incarnations;
mod invalid;
mod removed_values;
mod resource_limits;
mod rotation;
mod stale;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::program;
use serde_json::Value;
use tokio::process::Command;

/// Runs `coracle` in a directory with the arguments in `line`.
fn command(folder: &Path, url: &str, line: &str) -> Command {
    let mut command = Command::new(program::path());
    command.args(line.split(' ')).current_dir(folder).env("CORACLE_URL", url).kill_on_drop(true);
    command
}

async fn run(folder: &Path, url: &str, line: &str) -> Output {
    command(folder, url, line).output().await.expect("the program starts")
}

/// Runs a command that must succeed, and returns its output.
async fn printed(folder: &Path, url: &str, line: &str) -> Vec<u8> {
    let output = run(folder, url, line).await;
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

async fn json(folder: &Path, url: &str, line: &str) -> Value {
    serde_json::from_slice(&printed(folder, url, line).await).expect("JSON")
}

/// Asserts that a command exits with this code and prints this text.
async fn fails(folder: &Path, url: &str, line: &str, code: i32, expected_text: &str) {
    let output = run(folder, url, line).await;
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{line}: {}: {stderr}", output.status);
    assert!(stderr.contains(expected_text), "{line}: {}: {stderr}", output.status);
}

/// Runs `snapshot verify`. It contacts no node, so it gets no URL.
async fn verified(folder: &Path, file: &str) -> Value {
    json(folder, "", &format!("snapshot verify {file}")).await
}

/// Returns the sorted file names, including hidden ones.
fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it is there").permissions().mode() & 0o777
}

async fn live_with_every_family(url: &str) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/every-family.sh");
    let lived = Command::new("bash").arg(script).arg(url).output().await.expect("bash");
    assert!(lived.status.success(), "{}", String::from_utf8_lossy(&lived.stderr));
    // The script also runs against the releases, which lack these resource types.
    let http = coracle_tests::http::HttpClient::new(url);
    http.post("/v1/rates/mail/take?rate=1/24h", "").expect(200).await;
    http.put("/v1/schedules/launch", r#"{"at":"2200-01-01T00:00:00Z"}"#).expect(201).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_backup_has_every_resource_type_at_one_revision() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let folder = cluster.folder();
    let url = cluster.nodes[follower].url();
    live_with_every_family(&cluster.nodes[leader].url()).await;
    printed(folder, &url, "cluster set --history-count 4321").await;
    fs::write(folder.join("all.snap"), "the one of yesterday").unwrap();

    let saved = json(folder, &url, "snapshot save all.snap").await;
    let found = verified(folder, "all.snap").await;
    let status = json(folder, &url, "cluster status").await;
    for field in ["cluster_id", "revision", "epoch", "feature_level", "state_hash", "settings"] {
        assert!(!found[field].is_null(), "{field}: {found} {status}");
        assert_eq!(found[field], status[field], "{field}: {found} {status}");
        assert_eq!(found[field], saved[field], "{field}");
    }
    assert_eq!(found["settings"]["history_count"], 4321);
    let families = "kv sessions locks semaphores elections queues topics services groups barriers latches counters fences rates schedules";
    for family in families.split(' ') {
        assert!(found["families"][family]["records"].as_u64() > Some(0), "{family}: {found}");
    }
    let keys =
        cluster.nodes[leader].http().get("/v1/kv?prefix=&count_only=true").expect(200).await.number("count");
    assert_eq!(found["families"]["kv"]["records"], keys);
    assert_eq!(found["bytes"], fs::metadata(folder.join("all.snap")).unwrap().len());
    assert_eq!(mode(&folder.join("all.snap")), 0o600);

    // Get the same backup through a pipe, over plain HTTP, and with the command that `--curl` prints.
    fs::write(folder.join("piped"), printed(folder, &url, "snapshot save -").await).unwrap();
    let mut verify = command(folder, "", "snapshot verify -");
    let piped = verify.stdin(fs::File::open(folder.join("piped")).unwrap()).output().await.unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&piped.stdout).unwrap()["state_hash"], found["state_hash"]);
    let reply = cluster.nodes[leader].http().get("/v1/snapshot").timeout(wait::TIMEOUT).expect(200).await;
    assert_eq!(found["revision"], reply.revision());
    fs::write(folder.join("got"), reply.body).unwrap();
    let line = String::from_utf8(printed(folder, &url, "snapshot save curled --curl").await).unwrap();
    assert!(
        Command::new("sh").args(["-c", &line]).current_dir(folder).output().await.unwrap().status.success()
    );
    for file in ["got", "curled"] {
        assert_eq!(verified(folder, file).await["state_hash"], found["state_hash"], "{file}");
    }
}

/// Each transaction creates one revision and two keys, so a backup that mixed revisions would have the wrong key count.
#[tokio::test(flavor = "multi_thread")]
async fn backup_under_load_has_all_acknowledged_writes_and_no_partial_ones() {
    let mut cluster = Cluster::start_with(3, &["--request-timeout", "1m"]).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let folder = cluster.folder();
    let url = cluster.nodes[follower].url();
    let http = cluster.nodes[leader].http();
    let acknowledged = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    let write = async {
        for n in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            let put =
                |end| serde_json::json!({"op": "put", "key": format!("{end}/{n}"), "value": "v".repeat(500)});
            let body = serde_json::json!({"then": [put("a"), put("z")]}).to_string();
            // On a busy machine, a write may fail because the leader changes.
            let reply = http.post("/v1/txn", body).timeout(wait::TIMEOUT).send().await;
            if let Some(reply) = reply.ok().filter(|reply| reply.status == 200) {
                acknowledged.store(reply.revision(), Ordering::Relaxed);
            }
        }
    };
    let save = async {
        let mut last = 0;
        for _ in 0..4 {
            let before = wait::until("more writes", || async {
                let now = acknowledged.load(Ordering::Relaxed);
                ensure!(now > last + 10, "{now}");
                Ok(now)
            })
            .await;
            printed(folder, &url, "snapshot save busy.snap").await;
            let found = verified(folder, "busy.snap").await;
            last = found["revision"].as_u64().unwrap();
            assert!(last >= before, "{before} was acknowledged: {found}");
            assert_eq!(found["families"]["kv"]["records"], 2 * last, "{found}");
        }
        stop.store(true, Ordering::Relaxed);
    };
    tokio::join!(write, save);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_destination_is_reported_and_left_unchanged() {
    let cluster = Cluster::start(1).await;
    let folder = &cluster.folder().join("here");
    let url = &cluster.nodes[0].url();
    fs::create_dir(folder).unwrap();
    fs::write(folder.join("real"), "old").unwrap();
    std::os::unix::fs::symlink("real", folder.join("link")).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(folder.join("socket")).unwrap();
    fails(folder, url, "snapshot save absent/a.snap", 1, "path=absent").await;
    fails(folder, url, "snapshot save socket", 2, "would be replaced").await;
    fails(folder, url, "snapshot save real --keep 2", 2, "require a directory").await;
    fails(folder, url, "snapshot save - --every 1h", 2, "require a directory").await;
    fails(folder, url, "snapshot save real/below --every 1h", 1, "cannot make the directory").await;
    assert_eq!(fs::read(folder.join("real")).unwrap(), b"old");
    printed(folder, url, "snapshot save link").await;
    assert!(folder.join("link").is_symlink());
    assert_eq!(verified(folder, "real").await["revision"], 0);
    assert_eq!(names(folder), ["link", "real", "socket"]);
}
