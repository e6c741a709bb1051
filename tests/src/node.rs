//! Controls one node: its process, data directory, ports and log file.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::future::ready;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use coracle_test_support::{ports, wait};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::Value;

use crate::http::{HttpClient, TestResponse};
use crate::program;

/// The time within which a node must start.
pub const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A running or stopped node. Dropping it kills its process.
pub struct Node {
    pub name: String,
    /// The local IP address that the node listens on.
    host: String,
    pub listen: u16,
    pub peer: u16,
    data: PathBuf,
    log: PathBuf,
    /// Length of the log file at the last start.
    log_offset: usize,
    arguments: Vec<OsString>,
    variables: Vec<(String, String)>,
    /// The binary to run instead of the one under test.
    pub program: Option<PathBuf>,
    /// Whether to run `coracle etcd` instead of `coracle serve`.
    pub has_etcd_flags: bool,
    /// The `--peer-listen` of `coracle serve`, if it is not the peer address.
    pub peer_listen: Option<String>,
    process: Option<Child>,
    http: HttpClient,
}

impl Node {
    /// Creates a node with its own ports and with files under `folder`, without starting it.
    #[must_use]
    pub fn new(name: &str, folder: &Path) -> Self {
        let listen = ports::reserve();
        let peer = ports::reserve();
        Self {
            name: name.to_owned(),
            host: "127.0.0.1".to_owned(),
            listen,
            peer,
            data: folder.join(name),
            log: folder.join(format!("{name}.log")),
            log_offset: 0,
            arguments: Vec::new(),
            variables: Vec::new(),
            program: None,
            has_etcd_flags: false,
            peer_listen: None,
            process: None,
            http: HttpClient::new(&format!("http://127.0.0.1:{listen}")),
        }
    }

    /// Adds `serve` arguments, which apply from the next start.
    #[must_use]
    pub fn with_args<S: AsRef<str>>(mut self, arguments: &[S]) -> Self {
        self.add_args(arguments);
        self
    }

    pub fn add_args<S: AsRef<str>>(&mut self, arguments: &[S]) {
        self.arguments.extend(arguments.iter().map(|argument| OsString::from(argument.as_ref())));
    }

    /// Sets an environment variable, which applies from the next start.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Removes a flag that has no value.
    pub fn remove_flag(&mut self, flag: &str) {
        self.arguments.retain(|argument| argument != flag);
    }

    pub fn clear_arguments(&mut self) {
        self.arguments.clear();
    }

    /// Replaces the HTTP client, for example with one that uses TLS.
    pub fn set_http(&mut self, http: HttpClient) {
        self.http = http;
    }

    #[must_use]
    pub fn http(&self) -> &HttpClient {
        &self.http
    }

    #[must_use]
    pub fn url(&self) -> String {
        self.http.base().to_owned()
    }

    /// Returns the client address as `HOST:PORT`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.listen)
    }

    /// Returns the peer address as `HOST:PORT`.
    #[must_use]
    pub fn peer_address(&self) -> String {
        format!("{}:{}", self.host, self.peer)
    }

    /// Moves the node to new ports on another local address, such as `127.0.0.2`, from the next start.
    pub fn move_to(&mut self, host: &str) {
        self.listen = ports::reserve();
        self.peer = ports::reserve();
        self.set_host(host);
    }

    /// Like [`Self::move_to`], but keeps the ports.
    pub fn set_host(&mut self, host: &str) {
        host.clone_into(&mut self.host);
        self.http = HttpClient::new(&format!("http://{}", self.address()));
    }

    #[must_use]
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Returns the node's output across all of its starts.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read(&self.log).map_or_default(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Returns the node's output since its last start.
    #[must_use]
    pub fn log_since_start(&self) -> String {
        self.log().split_off(self.log_offset)
    }

    /// Returns the arguments with which `coracle` is started.
    #[must_use]
    pub fn command_line(&self) -> Vec<OsString> {
        let (command, data, addresses) = if self.has_etcd_flags {
            let peer = format!("http://{}", self.peer_address());
            let peer =
                ["--listen-peer-urls", "--initial-advertise-peer-urls"].map(|flag| (flag, peer.clone()));
            ("etcd", "--data-dir", [&[("--listen-client-urls", self.url())], &peer[..]].concat())
        } else {
            let peer = self.peer_listen.clone().unwrap_or_else(|| self.peer_address());
            ("serve", "--data", vec![("--listen", self.address()), ("--peer-listen", peer)])
        };
        let mut line: Vec<OsString> = vec![command.into(), "--name".into(), (&self.name).into()];
        line.extend([data.into(), self.data.clone().into()]);
        line.extend(addresses.into_iter().flat_map(|(flag, value)| [flag.into(), value.into()]));
        line.extend(self.arguments.iter().cloned());
        line
    }

    /// Starts the process.
    ///
    /// # Panics
    /// If the process is already running, or cannot be started.
    pub fn start(&mut self) {
        assert!(self.process.is_none(), "{} is already running", self.name);
        let output = open_log(&self.log);
        // Do not read the log file, because a test may have replaced it with a pipe.
        self.log_offset =
            std::fs::metadata(&self.log).map_or(0, |log| usize::try_from(log.len()).unwrap_or(0));
        let program = self.program.clone().unwrap_or_else(program::path);
        let mut command = Command::new(&program);
        command.args(self.command_line()).stdin(Stdio::null());
        command.stdout(output.try_clone().expect("a second handle")).stderr(output);
        // CI repeats the fault tests with `CORACLE_THREADS=4`.
        let is_setting = |name: &str| name.starts_with("CORACLE_") && name != "CORACLE_THREADS";
        for (name, _) in std::env::vars().filter(|(name, _)| is_setting(name)) {
            command.env_remove(name);
        }
        command.envs(self.variables.iter().cloned());
        let process = command.spawn().unwrap_or_else(|error| panic!("start {}: {error}", program.display()));
        self.process = Some(process);
    }

    /// Waits until `/readyz` returns 200.
    pub async fn ready(&mut self) {
        self.ready_within(START_TIMEOUT).await;
    }

    /// Like [`Self::ready`], with another timeout.
    ///
    /// # Panics
    /// If the process exits, or is not ready in time.
    pub async fn ready_within(&mut self, timeout: Duration) {
        let exit = wait::within(&format!("{} is ready", self.name), timeout, || {
            let exit = self.process.as_mut().and_then(|process| process.try_wait().ok().flatten());
            let probe = self.http.get("/readyz").timeout(Duration::from_secs(2));
            async move {
                if exit.is_some() {
                    return Ok(exit);
                }
                match probe.send().await {
                    Ok(reply) if reply.status == 200 => Ok(None),
                    other => Err(format!("{other:?}")),
                }
            }
        })
        .await;

        if let Some(status) = exit {
            panic!("{} exited with {status}:\n{}", self.name, last_lines(&self.log(), 40));
        }
    }

    /// Starts the node and waits until it is ready.
    pub async fn restart(&mut self) {
        self.start();
        self.ready().await;
    }

    /// Waits for the process to end by itself.
    ///
    /// # Panics
    /// If the process is not running, or does not exit in time.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> ExitStatus {
        let process = self.process.as_mut().expect("the process was started");
        let what = format!("{} exits", self.name);
        let status =
            wait::within(&what, timeout, || ready(process.try_wait().expect("the process can be polled")))
                .await;
        self.process = None;
        status
    }

    /// Starts the node, expects it to fail, and returns its output.
    ///
    /// # Panics
    /// If it keeps running, exits successfully, is killed by a signal, or panics.
    pub async fn expect_start_failure(&mut self) -> String {
        let (status, output) = self.run_to_exit().await;
        assert!(!status.success(), "{} exited successfully, but was expected to fail:\n{output}", self.name);
        output
    }

    /// Starts the node, expects it to exit, and returns its exit status and output.
    ///
    /// # Panics
    /// If it keeps running, is killed by a signal, or panics.
    pub async fn run_to_exit(&mut self) -> (ExitStatus, String) {
        self.start();
        let status = self.wait_for_exit(START_TIMEOUT).await;
        let output = self.log_since_start();
        assert!(status.signal().is_none(), "{} exited with {status}:\n{output}", self.name);
        assert!(!output.contains("panicked"), "{output}");
        (status, output)
    }

    #[must_use]
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// Returns the ID of the running process.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the process was started").id()
    }

    /// Kills the process with `SIGKILL`, and waits until it is gone.
    pub fn kill9(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Pauses the process with `SIGSTOP`, and waits until all its threads have stopped. On a busy machine, some could
    /// otherwise still answer a request.
    ///
    /// # Panics
    /// If the process is not running.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let child = Pid::from_child(self.process.as_ref().expect("the process is running"));
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        retry_on_intr(|| waitid(WaitId::Pid(child), options)).expect("the process is a child");
    }

    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends `SIGTERM`, and expects a successful exit within 20 seconds.
    ///
    /// # Panics
    /// If the process fails or does not exit in time.
    pub async fn terminate(&mut self) {
        self.signal(Signal::TERM);
        let status = self.wait_for_exit(Duration::from_secs(20)).await;
        assert!(status.success(), "{} exited with {status}:\n{}", self.name, last_lines(&self.log(), 20));
    }

    /// # Panics
    /// If the process is not running.
    pub fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw).expect("a process id");
        kill_process(pid, signal).expect("the process can be signaled");
    }

    /// Returns the node's view of its cluster.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn status(&self) -> Result<Value> {
        let reply = self.http.get("/v1/cluster").timeout(Duration::from_secs(3)).send().await?;
        ensure!(reply.status == 200, "{reply:?}");
        Ok(reply.json())
    }

    /// Returns an integer metric. `name` includes its labels, but not the prefix `coracle_`.
    ///
    /// # Panics
    /// If the node does not report it.
    pub async fn metric(&self, name: &str) -> u64 {
        let metrics = self.http.get("/metrics").expect(200).await.text();
        let prefix = format!("coracle_{name} ");
        metrics.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).expect(name)
    }

    /// Returns the node's revision and its state hash at that revision.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn state(&self) -> Result<(u64, String)> {
        let reply: TestResponse =
            self.http.get("/v1/maintenance/hash").timeout(Duration::from_secs(3)).send().await?;
        ensure!(reply.status == 200, "{reply:?}");
        let json = reply.json();
        let hash = json["hash"].as_str().or(json["state_hash"].as_str()).unwrap_or_default().to_owned();
        ensure!(!hash.is_empty(), "{reply:?}");
        Ok((reply.number("revision"), hash))
    }

    /// Waits until the node reports a leader, and returns the leader's ID.
    pub async fn wait_for_leader(&self) -> String {
        wait::within(&format!("{} sees a leader", self.name), START_TIMEOUT, || async {
            let status = self.status().await?;
            status["leader"].as_str().map(str::to_owned).ok_or_else(|| anyhow::anyhow!("{status}"))
        })
        .await
    }

    /// Resident memory in bytes.
    ///
    /// # Panics
    /// If the process is not running.
    #[must_use]
    pub fn resident_bytes(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a VmRSS line");
        line.trim().trim_end_matches(" kB").trim().parse::<u64>().expect("a number") * 1024
    }

    /// Returns the CPU time that the process has used, with a resolution of 10 ms.
    ///
    /// # Panics
    /// If the process is not running.
    #[must_use]
    pub fn cpu_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("it runs");
        let user_and_system = stat.rsplit_once(") ").expect("a name").1.split(' ').skip(11).take(2);
        Duration::from_millis(
            10 * user_and_system.map(|ticks| ticks.parse::<u64>().expect("a number")).sum::<u64>(),
        )
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill9();
        if std::thread::panicking() {
            eprintln!("---- log of {} ----\n{}", self.name, last_lines(&self.log(), 25));
        }
    }
}

fn open_log(path: &Path) -> File {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).expect("a folder for the log");
    }
    OpenOptions::new().create(true).append(true).open(path).expect("a log file")
}

fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<String> = text.lines().map(|line| line.chars().take(240).collect()).collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}
