//! Tests the commands that create a new cluster from a snapshot or from a surviving member's data directory.

mod bootstrap;
mod damaged;
mod deadlines;
mod guarantees;
mod in_place;
mod numbers;
mod recover;
mod repeated;
mod succession;
mod unfinished;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use coracle_test_support::wait;
use coracle_tests::node::Node;
use coracle_tests::program;
use serde_json::Value;

fn coracle<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> Output {
    let mut command = std::process::Command::new(program::path());
    command.args(["-o", "json"]).args(arguments).stdin(Stdio::null());
    tokio::task::block_in_place(|| command.output().unwrap())
}

/// What a command that went well has printed: its result, and what it says beside that.
fn result(output: &Output) -> (Value, String) {
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{stderr}");
    (serde_json::from_slice(&output.stdout).unwrap(), stderr)
}

fn refusal(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn save(node: &Node, name: &str) -> PathBuf {
    let file = node.data().with_file_name(name);
    result(&coracle(["-u", &node.url(), "snapshot", "save", text(&file)]));
    file
}

fn restore(file: &Path, node: &Node, more: &[&str]) -> Output {
    let line = ["snapshot", "restore", text(file), "--data", text(node.data()), "--name", &node.name];
    let purpose = (!more.contains(&"--trial")).then_some(&"--replace");
    coracle(line.iter().chain(purpose).chain(more))
}

/// The machine is lost, and another one has its addresses.
fn lose(node: &mut Node) {
    node.kill9();
    std::fs::remove_dir_all(node.data()).unwrap();
}

/// The value of `--initial-cluster` for these nodes.
fn founders(nodes: &[Node]) -> String {
    nodes.iter().map(|it| format!("{}={}", it.name, it.peer_address())).collect::<Vec<_>>().join(",")
}

/// Writes a key as soon as the node's cluster has a leader.
async fn put(node: &Node, key: &str) {
    wait::until("a write succeeds", || async {
        let reply = node.http().put(&format!("/v1/kv/{key}"), "yes").send().await?;
        anyhow::ensure!([200, 201].contains(&reply.status), "{reply:?}");
        Ok(())
    })
    .await;
}

async fn logs(node: &Node, line: &str) {
    wait::until(line, || async {
        anyhow::ensure!(node.log_since_start().contains(line), "{}", node.log_since_start());
        Ok(())
    })
    .await;
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
