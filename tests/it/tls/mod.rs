//! Tests the nodes' certificates and peer secrets, and their rotation at run time.

#[cfg(target_os = "linux")]
mod algorithms;
mod cert_commands;
mod connections;
mod peers;
mod reload;

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use coracle_test_support::wait;
use coracle_tests::node::Node;
use coracle_tests::program;

const RELOADED: &str = "were reloaded";

fn flag(name: &str, file: &Path) -> String {
    format!("--{name}={}", file.display())
}

pub fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it is there").permissions().mode() & 0o7777
}

fn coracle(folder: &Path, words: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Output {
    Command::new(program::path()).args(words).current_dir(folder).output().expect("it runs")
}

/// Runs a command that must succeed, and returns its output.
pub fn run(folder: &Path, line: &str) -> String {
    let output = coracle(folder, line.split(' '));
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Atomically replaces a file with the concatenation of these files.
fn install(file: &Path, sources: &[&Path]) {
    let bytes: Vec<u8> = sources.iter().flat_map(|source| fs::read(source).expect("a file")).collect();
    let draft = file.with_extension("draft");
    fs::write(&draft, bytes).and_then(|()| fs::rename(draft, file)).expect("a file");
}

/// Waits for a log line after byte offset `since` that contains all of `words`.
async fn wait_for_log(node: &Node, since: usize, words: &[&str]) {
    wait::until(&format!("{} says {words:?}", node.name), || async {
        let output = node.log().split_off(since);
        if output.lines().any(|line| words.iter().all(|word| line.contains(word))) {
            Ok(())
        } else {
            Err(output)
        }
    })
    .await;
}

/// Runs an action, and waits until the node logs the expected words.
async fn causes(node: &Node, words: &[&str], change: impl FnOnce()) {
    let since = node.log().len();
    change();
    wait_for_log(node, since, words).await;
}
