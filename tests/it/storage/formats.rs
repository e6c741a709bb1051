//! Data directories and backups written by the releases open with all their data. No old binary is needed.
//!
//! `tests/releases/table.txt` names the folder in `tests/fixtures` that a release wrote. 0.1.0 has no backups. In
//! each, `stopped.lz4` is the directory after a clean shutdown, with everything in the checkpoint. `killed.lz4` is the
//! directory after `kill -9`, with everything in the log, which this build must apply as the release did. The JSON files
//! hold the release's responses at its last revision. `tests/fixtures/record` writes such a folder.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use coracle_raft::restore::{RestoreAmendment, RestoreOptions, RestoreSource, restore_cluster};
use coracle_recipes::Recipes;
use coracle_store::{Operation, Reply, Store};
use coracle_test_support::wait;
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;
use coracle_tests::program::{self, Release};
use reqwest::header::{AUTHORIZATION, HeaderMap};
use serde_json::{Value, json};

pub fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures")
}

fn fixture(release: Release, name: &str) -> PathBuf {
    fixtures().join(release.fixtures).join(name)
}

/// What `release` returned for the directory `stopped` or `killed`: its state `hash`, and its `answers` by request.
pub fn recorded(release: Release, directory: &str) -> Value {
    // Later releases recorded both directories from one run.
    let name = if release == Release::V0_1_0 { directory } else { "recorded" };
    let text = fs::read(fixture(release, &format!("{name}.json"))).expect("a fixture");
    serde_json::from_slice(&text).expect("JSON")
}

/// Sends a recorded request: a path to GET, or a path, a space and a body to POST.
pub async fn query(node: &Node, request: &str) -> Value {
    // A member that has installed a snapshot responds with 503 until it has fetched the archive.
    let reply = wait::until(request, || async {
        let call = match request.split_once(' ') {
            Some((path, body)) => node.http().post(path, body.to_owned()),
            None => node.http().get(request),
        };
        let reply = call.send().await?;
        anyhow::ensure!(reply.status != 503, "{reply:?}");
        Ok(reply)
    })
    .await;
    assert_eq!(reply.status, 200, "{request}: {reply:?}");
    reply.json()
}

/// A node that is not started, and that is called as the fixture's administrator if authentication is enabled.
fn node_for(recorded: &Value, folder: &Path) -> Node {
    let mut node = Node::new("n1", folder);
    if let Some(token) = recorded["admin_token"].as_str() {
        let headers =
            HeaderMap::from_iter([(AUTHORIZATION, format!("Bearer {token}").parse().expect("ASCII"))]);
        node.set_http(HttpClient::with(&node.url(), |builder| builder.default_headers(headers)));
    }
    node
}

/// Authentication is still enabled, and the password and the token of `etcd-and-users.sh` grant what they did.
async fn credentials_work(node: &Node) {
    let anonymous = HttpClient::new(&node.url());
    anonymous.get("/v1/kv/app/color").expect(401).await;
    let credentials = r#"{"user":"ann","password":"a fixture password"}"#;
    let login = anonymous.post("/v1/auth/login", credentials).expect(200).await.string("token");
    for token in [login, format!("cor_{}", "c1".repeat(32))] {
        let bearer = format!("Bearer {token}");
        anonymous.get("/v1/kv/app/color").header("authorization", &bearer).expect(200).await;
        anonymous.get("/v1/kv/order/7").header("authorization", &bearer).expect(403).await;
    }
}

/// Unpacks a fixture. Each file is stored as its name length (2 bytes) and content length (4 bytes), both little
/// endian, followed by the name and the content.
pub fn unpack(packed: &[u8], folder: &Path) {
    let all = lz4_flex::block::decompress_size_prepended(packed).expect("a whole fixture");
    let mut rest = all.as_slice();
    while let Some((lengths, tail)) = rest.split_first_chunk::<6>() {
        let name = u16::from_le_bytes([lengths[0], lengths[1]]).into();
        let bytes = u32::from_le_bytes([lengths[2], lengths[3], lengths[4], lengths[5]]) as usize;
        let (name, tail) = tail.split_at(name);
        let (bytes, tail) = tail.split_at(bytes);
        let path = folder.join(str::from_utf8(name).expect("a name"));
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        fs::write(path, bytes).expect("written");
        rest = tail;
    }
}

/// A limit that has the default of earlier releases counts as not set, and is not shown.
fn is_former_default(value: &Value, at: &str) -> bool {
    match at.rsplit_once(".config.") {
        Some((_, "retention")) => value == "336h",
        Some((_, "max_age")) => value == "24h",
        Some((_, "max_bytes")) => value == 64 << 20,
        _ => false,
    }
}

/// Returns the location of a value in `was` that is missing from `is`. New fields are allowed.
pub fn missing(was: &Value, is: &Value, at: &str) -> Option<String> {
    match (was, is) {
        (Value::Object(was), Value::Object(is)) => {
            let is = |name| is.get(name).unwrap_or(&Value::Null);
            was.iter().find_map(|(name, was)| missing(was, is(name), &format!("{at}.{name}")))
        }
        // Their order depends on the release, and on when they were renewed.
        (Value::Array(was), Value::Array(is)) if at.ends_with(".leases") && was.len() == is.len() => {
            was.iter().find(|lease| !is.contains(lease)).map(|lease| format!("{at}: lacks {lease}"))
        }
        (Value::Array(was), Value::Array(is)) if was.len() == is.len() => {
            (0..).zip(was.iter().zip(is)).find_map(|(n, (was, is))| missing(was, is, &format!("{at}[{n}]")))
        }
        (_, Value::Null) if is_former_default(was, at) => None,
        _ => (was != is).then(|| format!("{at}: was {was}, is {is}")),
    }
}

/// The state after a fixture's last log entry. A running node cannot report it, because it fires the timers that have
/// become due since the recording.
#[derive(Default)]
struct StoredState {
    revision: u64,
    hash: String,
}

impl StoredState {
    /// Runs a recovery, which loads the checkpoint, replays the log, and shows the result to its amendment.
    async fn of(packed: &[u8]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let from = folder.path().join("from");
        let to = folder.path().join("to");
        unpack(packed, &from);
        let source = RestoreSource::Directory(&from);
        let mut state = Self::default();
        let recovery =
            restore_cluster(source, &to, RestoreOptions::default(), || Box::new(Recipes), &mut state);
        Box::pin(recovery).await.expect("a readable directory");
        state
    }
}

impl RestoreAmendment for StoredState {
    fn plan(&mut self, store: &Store) -> Vec<Operation> {
        *self = Self { revision: store.revision().0, hash: format!("{:032x}", store.hash()) };
        Vec::new()
    }

    fn check(&mut self, _: Vec<Reply>) -> Result<(), String> {
        Ok(())
    }
}

pub async fn opens_whole(release: Release, life: &str) {
    let folder = tempfile::tempdir().expect("a folder");
    let expected = recorded(release, life);
    let mut node = node_for(&expected, folder.path());
    let packed = fs::read(fixture(release, &format!("{life}.lz4"))).expect("a fixture");
    let state = StoredState::of(&packed).await;
    assert_eq!(expected["hash"]["revision"], state.revision, "{life}");
    assert_eq!(expected["hash"]["hash"], state.hash, "{life}");
    unpack(&packed, node.data());
    for start in ["first", "second"] {
        node.restart().await;
        for (path, was) in expected["answers"].as_object().expect("answers by path") {
            let is = query(&node, path).await;
            assert_eq!(missing(was, &is, path), None, "{life}, {start} start");
        }
        // The data is still usable: the holder releases the lock, and the waiter gets it.
        if start == "first" {
            let deploy = |wanted: &str| {
                let locks = expected["answers"].as_object().expect("answers");
                let all = locks.iter().find(|(path, _)| path.starts_with("/v1/locks?")).expect("locks").1;
                let lock =
                    all["items"].as_array().expect("items").iter().find(|lock| lock["name"] == "deploy");
                lock.expect("deploy")[wanted][0]["session"].as_str().expect("a session").to_owned()
            };
            let ann = deploy("holders");
            let bob = deploy("waiters");
            node.http().post(&format!("/v1/locks/deploy/release?session={ann}"), "").expect(200).await;
            let lock = node.http().get("/v1/locks/deploy").expect(200).await.json();
            assert_eq!(lock["holders"][0]["session"], *bob, "{lock}");
        }
        if start == "second" && expected["admin_token"].is_string() {
            credentials_work(&node).await;
        }
        node.terminate().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_of_the_last_release_opens_with_all_data() {
    opens_whole(Release::LAST, "stopped").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_of_the_last_release_opens_with_all_data() {
    opens_whole(Release::LAST, "killed").await;
}

/// Runs `coracle snapshot COMMAND BACKUP ARGUMENTS`, and returns its result.
fn snapshot(command: &str, backup: &Path, arguments: &[&str]) -> Value {
    let mut coracle = Command::new(program::path());
    coracle.args(["-o", "json", "snapshot", command]).arg(backup).args(arguments);
    let output = coracle.output().expect("the program starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_the_last_release_is_verified_and_restored() {
    verifies_and_restores_backup(Release::LAST).await;
}

pub async fn verifies_and_restores_backup(release: Release) {
    /// Requests whose responses a restore does not change. It ends sessions and leases, and all that they hold.
    const UNCHANGED: [&str; 9] = [
        "/v1/auth/roles",
        "/v1/auth/tokens",
        "/v1/auth/users",
        "/v1/counters?",
        "/v1/fences?",
        "/v1/kv?",
        "/v1/latches?",
        "/v1/topics/orders.paid/messages?",
        "/v1/topics/settings/messages?",
    ];
    let expected = recorded(release, "stopped");
    let backup = fixture(release, "backup.snap");
    // This loads every row, and reports the state hash and the records of each resource type.
    let verified = snapshot("verify", &backup, &[]);
    assert_eq!(missing(&expected["backup"], &verified, "verify"), None);
    assert_eq!(verified["state_hash"], expected["hash"]["hash"]);

    let folder = tempfile::tempdir().expect("a folder");
    let mut node = node_for(&expected, folder.path());
    snapshot(
        "restore",
        &backup,
        &["--replace", "--name", &node.name, "--data", node.data().to_str().expect("UTF-8")],
    );
    node.restart().await;
    let answers = expected["answers"].as_object().expect("answers by request");
    let answer = |start: &str| answers.iter().find(|(path, _)| path.starts_with(start)).expect(start);
    let of_level_8 =
        ["/v1/rates?", "/v1/versions/policies", "/v1/versions?"].into_iter().filter(|_| release.level >= 8);
    for (path, was) in UNCHANGED.into_iter().chain(of_level_8).map(answer) {
        let items = was["items"].as_array().expect("items").iter();
        let kept: Vec<_> = items.filter(|item| item["session"].is_null()).collect();
        assert!(!kept.is_empty(), "{path}");
        // Revisions from before the restore cannot be read.
        let path = path.split("revision=").next().expect("a path").trim_end_matches(['?', '&']);
        assert_eq!(missing(&json!(kept), &query(&node, path).await["items"], path), None);
    }
    let (path, was) = answer("/v2/keys");
    assert_eq!(missing(was, &query(&node, path).await, path), None);
    credentials_work(&node).await;
}
