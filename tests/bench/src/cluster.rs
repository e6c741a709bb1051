//! Server processes on this machine, started for a measurement and stopped after it.

use std::fmt::Write;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::access::{self, Access, SecurityMode};
use crate::delay::{self, Delay};
use crate::http1::{Connection, Request};
use crate::service::{Client, Service};
use crate::workload::{Connections, Shape, Workload};
use crate::{coracle, etcd, zookeeper};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceKind {
    Coracle,
    Etcd,
    ZooKeeper,
}

impl ServiceKind {
    /// Whether the service and its benchmark client support the workload.
    pub const fn supports(self, workload: Workload) -> bool {
        match self {
            Self::Coracle => !matches!(workload, Workload::Update),
            Self::Etcd => etcd::Etcd::does(workload),
            Self::ZooKeeper => zookeeper::ZooKeeper::does(workload),
        }
    }
}

/// A program to be measured.
#[derive(Clone, Debug)]
pub struct Program {
    pub kind: ServiceKind,
    /// The name shown in tables.
    pub title: String,
    pub path: PathBuf,
    /// Added to the command line of each node.
    pub arguments: Vec<String>,
    pub door: SecurityMode,
    pub delay: Option<Delay>,
    /// The connection modes to measure in turn, if the service multiplexes.
    pub connections: Vec<Connections>,
}

/// Running nodes; dropping it stops them.
pub struct Cluster {
    pub kind: ServiceKind,
    nodes: Vec<Node>,
    proxies: JoinSet<()>,
}

struct Node {
    process: Child,
    host: String,
    log: PathBuf,
}

const START_TIME_MAX: Duration = Duration::from_secs(30);
const STOP_TIME_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);

impl Program {
    pub fn connections(&self) -> &[Connections] {
        match self.kind {
            ServiceKind::Coracle | ServiceKind::ZooKeeper => &[Connections::Each],
            ServiceKind::Etcd => &self.connections,
        }
    }

    /// The name of this side of the comparison.
    pub fn side(&self, connections: Connections) -> String {
        match self.kind {
            ServiceKind::Coracle | ServiceKind::ZooKeeper => self.title.clone(),
            ServiceKind::Etcd => format!("{}, {connections}", self.title),
        }
    }

    /// The first line of the program's version output.
    pub fn version(&self) -> Result<String> {
        let output = match self.kind {
            ServiceKind::ZooKeeper => {
                let mut java = Command::new("java");
                java.arg("-cp").arg(&self.path).arg("org.apache.zookeeper.version.VersionInfoMain").output()
            }
            _ => Command::new(&self.path).arg("--version").output(),
        };
        let output = output.with_context(|| format!("run {}", self.path.display()))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        Ok(text.lines().next().unwrap_or_default().to_owned())
    }

    /// Starts the nodes with their data and logs under `directory`, and waits until each of them serves.
    pub async fn start(&self, nodes: usize, directory: &Path) -> Result<Cluster> {
        let ports = free_ports(nodes * 3)?;
        let (clients, peers) = ports.split_at(nodes);
        let (peers, third) = peers.split_at(nodes);
        let mut cluster = Cluster { kind: self.kind, nodes: Vec::new(), proxies: JoinSet::new() };

        // The third port of a node is ZooKeeper's election port, or else that of its proxy.
        let mut advertised = peers;
        if self.delay == Some(Delay::Network) {
            advertised = third;
            for (&proxy, &peer) in advertised.iter().zip(peers) {
                let listener = tokio::net::TcpListener::bind(("127.0.0.1", proxy)).await?;
                cluster.proxies.spawn(delay::proxy(listener, peer));
            }
        }

        let (access, secured) =
            if self.door == SecurityMode::Tls { Access::tls(directory)? } else { Default::default() };
        for (number, &client) in clients.iter().enumerate() {
            let name = format!("n{}", number + 1);
            let data = directory.join(&name);
            fs::create_dir_all(&data)?;
            let log = directory.join(format!("{name}.log"));
            let output = File::create(&log)?;

            let program = if self.kind == ServiceKind::ZooKeeper { Path::new("java") } else { &self.path };
            let mut command = if self.delay == Some(Delay::Disk) {
                delay::with_slow_fsync(program)
            } else {
                Command::new(program)
            };
            let listen = [client, peers[number]];
            match self.kind {
                ServiceKind::Coracle => coracle_arguments(&mut command, &name, &data, listen, advertised),
                ServiceKind::Etcd => etcd_arguments(&mut command, &name, &data, listen, advertised, number),
                ServiceKind::ZooKeeper => {
                    zookeeper_arguments(&mut command, &self.path, &data, client, [peers, third], number)?;
                }
            }

            command.args(&secured).args(&self.arguments);
            command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
            let process =
                command.spawn().with_context(|| format!("start {}", command.get_program().display()))?;
            cluster.nodes.push(Node { process, host: format!("127.0.0.1:{client}"), log });
        }

        access.use_at(&cluster.hosts());
        cluster
            .wait_until_serving(0)
            .await
            .with_context(|| format!("start {} nodes of {}", nodes, self.title))?;
        if self.door == SecurityMode::Authenticated {
            access::close(&cluster.hosts()).await.context("enable authentication")?;
        }
        Ok(cluster)
    }
}

impl Cluster {
    pub fn hosts(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.host.clone()).collect()
    }

    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.process.id()).collect()
    }

    /// Starts one more node of Coracle with an empty directory, which the cluster admits, and waits until it serves.
    pub async fn join(&mut self, program: &Program, directory: &Path) -> Result<String> {
        let member = self.nodes.len();
        let name = format!("n{}", member + 1);
        let data = directory.join(&name);
        let log = directory.join(format!("{name}.log"));
        fs::create_dir_all(&data)?;
        let output = File::create(&log)?;
        let ports = free_ports(2)?;
        let mut command = Command::new(&program.path);
        coracle_arguments(&mut command, &name, &data, [ports[0], ports[1]], &[]);
        command.arg("--join").arg(format!("http://{}", self.nodes[0].host)).args(&program.arguments);
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let process = command.spawn().with_context(|| format!("start {}", program.path.display()))?;
        let host = format!("127.0.0.1:{}", ports[0]);
        self.nodes.push(Node { process, host: host.clone(), log });
        self.wait_until_serving(member).await.context("join a node")?;
        Ok(host)
    }

    /// Removes and stops the member that joined last.
    pub async fn remove_last(&mut self) -> Result<()> {
        let Some(last) = self.nodes.pop() else { return Ok(()) };
        let stopped = Self { kind: self.kind, nodes: vec![last], proxies: JoinSet::new() };
        let mut connection = Connection::dial(&self.nodes[0].host).await?;
        let mut call = async |method, path: &str| -> Result<serde_json::Value> {
            let request =
                Request { method, path: format_args!("{path}"), headers: format_args!(""), body: b"" };
            let response = connection.call(request).await?;
            anyhow::ensure!(response.status == 200, "{method} {path} returned status {}", response.status);
            Ok(serde_json::from_slice(response.body)?)
        };
        let name = format!("n{}", self.nodes.len() + 1);
        let members = call("GET", "/v1/members").await?;
        let member = members["items"].as_array().into_iter().flatten().find(|member| member["name"] == name);
        let id = member.and_then(|member| member["id"].as_str()).context("the new member is not listed")?;
        call("DELETE", &format!("/v1/members/{id}")).await?;
        // Dropping waits for the process to exit, so do it off this thread, where the load is still running.
        tokio::task::spawn_blocking(move || drop(stopped)).await?;
        Ok(())
    }

    /// Sends a signal to one node.
    pub fn signal(&self, number: usize, signal: Signal) -> Result<()> {
        let pid = i32::try_from(self.nodes[number].process.id()).ok().and_then(Pid::from_raw);
        kill_process(pid.context("the node has no process ID")?, signal)?;
        Ok(())
    }

    /// Waits until the nodes from index `first` on are serving.
    async fn wait_until_serving(&mut self, first: usize) -> Result<()> {
        let deadline = Instant::now() + START_TIME_MAX;
        let kind = self.kind;
        for node in &mut self.nodes[first..] {
            loop {
                let failure = match serves(kind, &node.host).await {
                    Ok(()) => break,
                    Err(failure) => failure,
                };
                if let Some(status) = node.process.try_wait()? {
                    bail!("node exited with {status}:\n{}", last_lines(&node.log));
                }
                if Instant::now() > deadline {
                    bail!("node did not become ready: {failure:#}\n{}", last_lines(&node.log));
                }
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }
}

impl Drop for Cluster {
    /// Stops the nodes, and kills those that do not exit. Only processes started here are signaled, by PID.
    fn drop(&mut self) {
        for node in &self.nodes {
            if let Some(pid) = i32::try_from(node.process.id()).ok().and_then(Pid::from_raw) {
                let _ = kill_process(pid, Signal::TERM);
            }
        }
        let deadline = std::time::Instant::now() + STOP_TIME_MAX;
        for node in &mut self.nodes {
            while matches!(node.process.try_wait(), Ok(None)) && std::time::Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(10));
            }
            drop(node.process.kill());
            drop(node.process.wait());
        }
    }
}

/// A write through the node itself: it knows its leader, and the leader has a majority.
async fn serves(kind: ServiceKind, host: &str) -> Result<()> {
    let attempt = async {
        if kind == ServiceKind::Coracle {
            let mut connection = Connection::dial(host).await?;
            let ready = Request {
                method: "GET",
                path: format_args!("/readyz"),
                headers: format_args!(""),
                body: b"",
            };
            let status = connection.call(ready).await?.status;
            anyhow::ensure!(status == 200, "/readyz returned status {status}");
        }
        write_through(kind, host).await
    };
    tokio::time::timeout(Duration::from_secs(2), attempt).await.context("no response within 2 s")?
}

/// Writes once, on a new connection to the node.
pub async fn write_through(kind: ServiceKind, host: &str) -> Result<()> {
    let shape = Shape { clients: 1, keys: 1, value_bytes: 1, sessions: 1 };
    let hosts = [host.to_owned()];
    match kind {
        ServiceKind::Coracle => write_once(&coracle::Coracle::new(&hosts, shape)).await,
        ServiceKind::Etcd => write_once(&etcd::Etcd::open(&hosts, shape, Connections::Each).await?).await,
        ServiceKind::ZooKeeper => write_once(&zookeeper::ZooKeeper::new(&hosts, shape)).await,
    }
}

async fn write_once(service: &impl Service) -> Result<()> {
    service.client(Workload::Put, 0).await?.prepare(0).await
}

fn coracle_arguments(
    command: &mut Command,
    name: &str,
    data: &Path,
    [client, peer]: [u16; 2],
    peers: &[u16],
) {
    command.arg("serve").arg("--data").arg(data).args(["--name", name]);
    command.args(["--listen", &format!("127.0.0.1:{client}")]);
    command.args(["--peer-listen", &format!("127.0.0.1:{peer}")]);
    if peers.len() > 1 {
        command.args(["--initial-cluster", &members(peers, "")]);
    }
}

fn etcd_arguments(
    command: &mut Command,
    name: &str,
    data: &Path,
    [client, peer]: [u16; 2],
    peers: &[u16],
    number: usize,
) {
    let [client, peer, advertised] =
        [client, peer, peers[number]].map(|port| format!("http://127.0.0.1:{port}"));
    command.args(["--name", name]).arg("--data-dir").arg(data);
    command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &advertised]);
    command.args(["--initial-cluster", &members(peers, "http://"), "--initial-cluster-state", "new"]);
    // The default of 2 GiB would end a long series of measurements; it changes no speed.
    command.args(["--quota-backend-bytes", "8589934592"]);
}

fn zookeeper_arguments(
    command: &mut Command,
    jar: &Path,
    data: &Path,
    client: u16,
    [peers, voters]: [&[u16]; 2],
    number: usize,
) -> Result<()> {
    let mut settings = format!(
        "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\nadmin.enableServer=false\n\
         clientPortAddress=127.0.0.1\nclientPort={client}\ndataDir={}\n",
        data.display()
    );
    if peers.len() > 1 {
        for (number, (peer, voter)) in (1..).zip(peers.iter().zip(voters)) {
            writeln!(settings, "server.{number}=127.0.0.1:{peer}:{voter}")
                .expect("writing to a String cannot fail");
        }
    }

    let file = data.join("zoo.cfg");
    fs::write(&file, settings)?;
    fs::write(data.join("myid"), (number + 1).to_string())?;

    // Its dependencies are in the same directory.
    let jars = jar.parent().context("the jar path has no parent directory")?.join("*");
    command.arg("-Xmx1g").arg("-cp").arg(jars);
    command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(file);
    Ok(())
}

fn members(peers: &[u16], scheme: &str) -> String {
    let member = |(number, port): (usize, &u16)| format!("n{}={scheme}127.0.0.1:{port}", number + 1);
    peers.iter().enumerate().map(member).collect::<Vec<_>>().join(",")
}

/// Ports nobody listens on at this moment.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    let listeners: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}

fn last_lines(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(15)..].join("\n")
}
