//! Models an operator: the members that the operator knows about, and the commands typed so far.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;
use std::process::Stdio;

use coracle_test_support::wait::TIMEOUT;
use coracle_tests::node::Node;
use coracle_tests::{files, program};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::invariants;
use super::writes::Writes;

/// Retains so little log that a member that was down sometimes needs a snapshot.
const SMALL: [&str; 6] =
    ["--segment-bytes", "1MiB", "--keep-log-entries", "100", "--checkpoint-interval", "1s"];

pub struct Operator {
    pub random: StdRng,
    pub members: Vec<Node>,
    /// Names of the learners.
    pub learners: BTreeSet<String>,
    /// The quota that was last set.
    pub quota_gib: Option<u64>,
    pub writes: Writes,
    /// The writes made after a backup that was later restored. Only some of them survive.
    pub gone: Vec<Range<u64>>,
    seed: u64,
    named: usize,
    typed: String,
    folder: TempDir,
}

impl Operator {
    pub fn of(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            members: Vec::new(),
            learners: BTreeSet::new(),
            quota_gib: None,
            writes: Writes::start(),
            gone: Vec::new(),
            seed,
            named: 0,
            typed: String::new(),
            folder: TempDir::with_prefix("coracle-life-").expect("a temporary folder"),
        }
    }

    /// Returns the commands typed so far, with paths relative to the test directory.
    pub fn story(&self) -> String {
        self.typed.replace(&format!("{}/", self.folder.path().display()), "")
    }

    pub fn types(&mut self, line: &str) {
        writeln!(self.typed, "{line}").expect("a text");
    }

    /// Returns the index of a random member.
    pub fn any(&mut self) -> usize {
        self.random.random_range(0..self.members.len())
    }

    pub fn votes(&self, index: usize) -> bool {
        !self.learners.contains(&self.members[index].name)
    }

    /// Returns how many voters can fail without a loss of quorum.
    pub fn spare(&self) -> usize {
        (self.members.len() - self.learners.len()).div_ceil(2) - 1
    }

    /// Creates a node on a new machine, with an unused name.
    pub fn new_node(&mut self) -> Node {
        self.named += 1;
        Node::new(&format!("n{}", self.named), self.folder.path()).with_args(&SMALL)
    }

    /// Replaces a member's arguments for its next start.
    pub fn rewrite(&mut self, index: usize, arguments: &[&str]) {
        self.members[index].clear_arguments();
        self.members[index].add_args(&[&SMALL, arguments].concat());
    }

    /// Starts a new node or an existing member.
    pub fn serve(&mut self, node: &mut Node) {
        let line: Vec<_> =
            node.command_line().iter().map(|word| word.to_string_lossy().into_owned()).collect();
        let machine = node.data().file_name().expect("a folder").to_string_lossy();
        self.types(&format!("coracle {} >>{machine}.log 2>&1 & {machine}=$!", line.join(" ")));
        node.start();
    }

    pub fn start(&mut self, index: usize) {
        let mut node = self.members.remove(index);
        self.serve(&mut node);
        self.members.insert(index, node);
    }

    /// Stops a member with either `kill -9` or SIGTERM, chosen at random.
    pub async fn stop(&mut self, index: usize) {
        let killed = self.random.random();
        let name = &self.members[index].name;
        let line = if killed { format!("kill -9 ${name}") } else { format!("kill ${name}; wait ${name}") };
        self.types(&line);
        if killed { self.members[index].kill9() } else { self.members[index].terminate().await }
    }

    /// Deletes a directory.
    pub fn empties(&mut self, folder: &Path) {
        self.types(&format!("rm -r {}", folder.display()));
        std::fs::remove_dir_all(folder).expect("the directory can be deleted");
    }

    pub fn copies(&mut self, from: &Path, to: &Path) {
        self.types(&format!("cp -r {} {}", from.display(), to.display()));
        files::copy(from, to);
    }

    /// Waits until all members are ready.
    pub async fn ready(&mut self) {
        for node in &mut self.members {
            invariants::serves(node).await;
        }
    }

    /// Returns the comma-separated URLs of the running members.
    pub fn urls(&mut self) -> String {
        let running = self.members.iter_mut().filter_map(|node| node.is_running().then(|| node.url()));
        running.collect::<Vec<_>>().join(",")
    }

    /// Runs a command that changes the cluster and must succeed.
    pub async fn asks(&mut self, command: &str) {
        self.tries(command).await.unwrap_or_else(|output| panic!("cluster {command}: {output}"));
    }

    /// Runs a command that changes the cluster, and returns the error if it is rejected.
    pub async fn tries(&mut self, command: &str) -> Result<(), String> {
        let line = format!("-u {} cluster {command}", self.urls());
        self.types(&format!("coracle {line}"));
        run(line).await
    }

    /// Makes a new cluster out of a data directory.
    pub async fn recovers(&mut self, from: &Path, data: &Path) {
        let line = format!("recover --from {} --data {}", from.display(), data.display());
        self.types(&format!("coracle {line}"));
        run(line).await.unwrap_or_else(|output| panic!("recover: {output}"));
    }

    /// Starts a `cluster` command in the background, as if in a second terminal.
    pub fn begins(&mut self, command: &str) -> JoinHandle<Result<(), String>> {
        let line = format!("-u {} cluster {command}", self.urls());
        self.types(&format!("coracle {line} &"));
        tokio::spawn(run(line))
    }
}

async fn run(line: String) -> Result<(), String> {
    let mut process = Command::new(program::path());
    process.args(line.split(' ')).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(TIMEOUT, process.output()).await.map_err(|_| "no end in time".to_owned())?;
    let output = output.map_err(|error| error.to_string())?;
    let describe_output = || format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    if output.status.success() { Ok(()) } else { Err(describe_output()) }
}

impl Drop for Operator {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "---- what was typed, in an empty folder (CORACLE_SEED={}) ----\n{}",
                self.seed,
                self.story()
            );
        }
    }
}
