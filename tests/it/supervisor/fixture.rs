//! Provides a test environment: a node, a directory with scripts, and the processes started in it.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::program;
use rustix::process::{Pid, Signal, kill_process};

/// A script whose child process runs until a file `go` exists or the directory is deleted. The process IDs are written
/// to `job.pid` and `step.pid`.
const JOB: &str = "echo $$ >job.pid; ./step; exit $?";
const STEP: &str = "echo $$ >step.pid; while [ -e step -a ! -e go ]; do sleep 0.05 & wait; done";

pub struct Scene {
    pub cluster: Cluster,
}

impl Scene {
    pub async fn new() -> Self {
        Self::on(Cluster::start(1).await)
    }

    pub fn on(cluster: Cluster) -> Self {
        let fixture = Self { cluster };
        let program = program::path().canonicalize().expect("the program");
        std::os::unix::fs::symlink(program, fixture.path("coracle")).expect("a link");
        fixture.script("job", JOB);
        fixture.script("step", STEP);
        fixture
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.cluster.folder().join(name)
    }

    pub fn script(&self, name: &str, text: &str) {
        // Write from another process. A file open for writing here while another test forks could not be executed.
        let mut write = self.command(&format!("printf '#!/bin/sh\\n%s\\n' \"$TEXT\" >{name}"));
        assert!(write.env("TEXT", text).status().expect("a shell").success());
        std::fs::set_permissions(self.path(name), PermissionsExt::from_mode(0o755)).expect("a script");
    }

    /// Builds a shell command in the test directory, where `coracle` is the program under test and uses the node.
    pub fn command(&self, line: &str) -> Command {
        let path = format!("{}:{}", self.cluster.folder().display(), std::env::var("PATH").expect("PATH"));
        // Reset the signals, because the process that started the tests may ignore some.
        let mut command = Command::new("env");
        command.args(["--default-signal", "sh", "-c", line]).current_dir(self.cluster.folder());
        command.env("PATH", path).env("CORACLE_URL", self.cluster.nodes[0].url()).stdin(Stdio::null());
        command
    }

    /// Starts a program. Its standard error goes to the file `said`.
    pub fn start(&self, line: &str) -> Process {
        Process::of(self.command(&format!("exec 2>>said {line}")).stdout(Stdio::null()).process_group(0))
    }

    /// Starts a program that runs `./job`, and waits until the job is running. Also returns the job's child process.
    pub async fn start_job(&self, line: &str) -> (Process, i32) {
        for name in ["go", "job.pid", "step.pid"] {
            let _ = std::fs::remove_file(self.path(name));
        }
        let process = self.start(line);
        (process, self.pid("step.pid").await)
    }

    /// Runs a shell line that must succeed.
    pub async fn run(&self, line: &str) {
        assert_eq!(self.start(line).code().await, Some(0), "{line}");
    }

    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    pub async fn has(&self, name: &str, text: &str) {
        wait::until(&format!("{text:?} in {name}"), async || self.read(name).contains(text)).await;
    }

    pub async fn pid(&self, name: &str) -> i32 {
        self.has(name, "\n").await;
        self.read(name).trim().parse().expect("a process id")
    }

    /// Returns a statistic of the queue `q`, or 0 if the queue does not exist.
    pub async fn queue(&self, member: &str) -> u64 {
        let reply = self.cluster.nodes[0].http().get("/v1/queues/q").send().await.expect("an answer");
        if reply.code() == "queue_not_found" {
            return 0;
        }
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.number(member)
    }

    pub async fn queue_has(&self, member: &str, expected: u64) {
        wait::until(&format!("{member} is {expected}"), || async {
            let is = self.queue(member).await;
            if is == expected { Ok(()) } else { Err(is) }
        })
        .await;
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the commands said\n{}", self.read("said"));
        }
    }
}

/// A child process that is killed on drop.
pub struct Process(pub Child);

impl Process {
    pub fn of(command: &mut Command) -> Self {
        Self(command.spawn().expect("it starts"))
    }

    pub fn pid(&self) -> i32 {
        self.0.id().cast_signed()
    }

    pub fn signal(&self, signal: Signal) {
        send(self.pid(), signal);
    }

    /// Sends SIGTERM to the process and its children, as systemd does to stop a unit.
    pub fn stop_as_unit(&self) {
        for pid in [vec![self.pid()], children(self.pid())].concat() {
            send(pid, Signal::TERM);
        }
    }

    pub async fn status(&mut self) -> ExitStatus {
        wait::until_mut("the program ends", async || self.0.try_wait().expect("a child").is_some()).await;
        self.0.wait().expect("a child")
    }

    pub async fn code(&mut self) -> Option<i32> {
        self.status().await.code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub fn send(pid: i32, signal: Signal) {
    let _ = kill_process(Pid::from_raw(pid).expect("a process id"), signal);
}

/// Returns a field of `/proc/PID/status`.
pub fn status(pid: i32, name: &str) -> Option<String> {
    let all = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    all.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim().to_owned()))
}

pub fn parent(pid: i32) -> Option<i32> {
    status(pid, "PPid")?.parse().ok()
}

pub fn children(pid: i32) -> Vec<i32> {
    let all = std::fs::read_dir("/proc").expect("/proc").flatten();
    let all = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    all.filter(|child| parent(*child) == Some(pid)).collect()
}

/// A process and those of its children that run the same file: what `killall /path/to/coracle` finds.
pub fn namesakes(pid: i32) -> Vec<i32> {
    let file = |pid: i32| std::fs::read_link(format!("/proc/{pid}/exe")).ok();
    children(pid).into_iter().filter(|child| file(*child) == file(pid)).chain([pid]).collect()
}

pub fn is_gone(pid: i32) -> bool {
    status(pid, "State").is_none_or(|state| state.starts_with(['Z', 'X']))
}

pub fn is_stopped(pid: i32) -> bool {
    status(pid, "State").is_some_and(|state| state.starts_with('T'))
}

pub async fn gone(pid: i32) {
    wait::until("the process is gone", async || is_gone(pid)).await;
}
