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

use coracle_tests::node::Node;
use coracle_tests::program;
use coracle_tests::wait::{self, TIMEOUT};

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

/// What a line prints that must end well.
pub fn run(folder: &Path, line: &str) -> String {
    let output = coracle(folder, line.split(' '));
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Put the contents of these files into one, at once.
fn install(file: &Path, sources: &[&Path]) {
    let bytes: Vec<u8> = sources.iter().flat_map(|source| fs::read(source).expect("a file")).collect();
    let draft = file.with_extension("draft");
    fs::write(&draft, bytes).and_then(|()| fs::rename(draft, file)).expect("a file");
}

/// Until one line of its log, behind so many bytes, has all these.
async fn wait_for_log(node: &Node, since: usize, words: &[&str]) {
    wait::until(&format!("{} says {words:?}", node.name), TIMEOUT, || async {
        let output = node.log().split_off(since);
        if output.lines().any(|line| words.iter().all(|word| line.contains(word))) {
            Ok(())
        } else {
            Err(output)
        }
    })
    .await;
}

/// Do this, and wait until the node says that.
async fn causes(node: &Node, words: &[&str], change: impl FnOnce()) {
    let since = node.log().len();
    change();
    wait_for_log(node, since, words).await;
}
