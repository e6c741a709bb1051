//! The `dev` command, which runs a development cluster of real server processes on this machine.

mod demo;
pub mod fixture;
mod ports;
mod temp_dir;
mod tls;

use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use clap::builder::{PathBufValueParser, TypedValueParser};
use coracle_client::Coracle;
use coracle_server::{NOTIFY_SOCKET, config};
use futures::future::join_all;

use crate::commands::dev::ports::{BASE_MAX, ports};
use crate::commands::dev::temp_dir::EphemeralDir;
use crate::commands::dev::tls::DevCertificates;
use crate::supervisor::{RunningCommand, Signal, Signals, SupervisedCommand, executable};
use crate::support::exit::Failure;

const RESPAWN_AFTER: Duration = Duration::from_secs(1);
const READY_WITHIN: Duration = Duration::from_secs(30);
/// A node drains for 10 s when stopped.
const STOP_WITHIN: Duration = Duration::from_secs(12);

/// Run a local development cluster; Ctrl-C stops it
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  coracle dev\n  coracle dev --ephemeral\n  coracle dev --nodes 5 --base-port 9000\n  coracle dev --tls\n  \
                        coracle dev --demo                   see the web console in use\n  \
                        coracle dev --ephemeral --respawn    restart nodes automatically when you kill them\n\n\
                        Each node is a separate process with its own data directory. Its log is DIR/NAME.log, and its process ID is in\n\
                        DIR/NAME.pid. To test failover, kill a node: kill -9 $(cat coracle-dev/n1.pid)"
)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub struct DevArgs {
    /// Number of nodes, typically 1, 3 or 5
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Delete the data on exit
    #[arg(long)]
    ephemeral: bool,
    /// Simulate an application that uses locks, queues, services, keys and topics, to explore in the web console. The
    /// data is kept in a temporary directory and deleted on exit
    #[arg(long, conflicts_with = "data")]
    demo: bool,
    /// Run one temporary node on free ports for a test suite. Prints {"url":...} when it is ready, and stops when
    /// standard input ends
    #[arg(long, conflicts_with_all = ["nodes", "ephemeral", "demo", "respawn", "tls", "base_port", "data", "console_dir"])]
    pub fixture: bool,
    /// Restart a node one second after it exits
    #[arg(long)]
    respawn: bool,
    /// Use TLS for client and peer connections, with generated certificates
    #[arg(long)]
    tls: bool,
    /// Client port of the first node. Its peer port is one higher, and each further node adds 100 to both
    #[arg(long, default_value_t = 7070, value_parser = clap::value_parser!(u16).range(1..=i64::from(BASE_MAX)))]
    base_port: u16,
    /// Directory for the nodes' data [default: ./coracle-dev, or a temporary directory with --ephemeral]
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    data: Option<PathBuf>,
    /// Directory from which to serve the web console while you develop it, such as clients/console/src
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    console_dir: Option<PathBuf>,
}

struct DevNode {
    name: String,
    url: String,
    log: PathBuf,
    /// The file with the node's process ID, for `kill -9 $(cat n1.pid)`.
    pid: PathBuf,
    /// The command line that starts and restarts the node.
    argv: Vec<OsString>,
    process: RunningCommand<'static>,
}

impl DevNode {
    fn summary(&self) -> String {
        let pid = self.process.pid();
        format!("{}  {}  pid {pid}  log {}", self.name, self.url, self.log.display())
    }
}

pub async fn run(dev: DevArgs) -> Result<(), Failure> {
    crate::commands::dev::ports::check(dev.base_port, dev.nodes)?;
    let signals = Signals::listen();

    // The temporary directory is removed when this is dropped.
    let mut temporary = None;
    let data = match (&dev.data, dev.ephemeral || dev.demo) {
        (Some(data), _) => data.clone(),
        (None, false) => PathBuf::from("coracle-dev"),
        (None, true) => temporary.insert(EphemeralDir::new(report_removal)?).path().to_owned(),
    };
    // A temporary directory is locked already.
    let _occupied = temporary.is_none().then(|| lock_directory(&data)).transpose()?;

    let mut nodes = Vec::new();
    let tls = dev.tls.then(|| DevCertificates::generate(&data)).transpose()?;
    let mut result = start(&dev, &data, tls.as_ref(), &mut nodes).await;
    if result.is_ok() {
        result = tokio::select! {
            ready = wait_until_ready(&mut nodes, tls.as_ref()) => match ready {
                Ok(()) => run_until_stopped(&dev, &mut nodes, tls.as_ref(), &signals).await,
                Err(failure) => Err(failure),
            },
            () = signals.stop() => Ok(()),
        };
    }

    stop(&mut nodes).await;
    if dev.ephemeral {
        drop(temporary);
        if dev.data.is_some() {
            for node in &nodes {
                let _ = std::fs::remove_dir_all(data.join(&node.name));
                let _ = std::fs::remove_file(&node.log);
                let _ = std::fs::remove_file(&node.pid);
            }
            if dev.tls {
                let _ = std::fs::remove_dir_all(data.join(tls::FOLDER));
            }
            // This succeeds only if the directory is empty.
            let _ = std::fs::remove_dir(&data);
        }
    }
    result
}

/// Monitors the running cluster, and runs the demo in it if that was requested.
async fn run_until_stopped(
    dev: &DevArgs,
    nodes: &mut [DevNode],
    tls: Option<&DevCertificates>,
    signals: &Signals,
) -> Result<(), Failure> {
    print_hints(nodes, tls);
    if !dev.demo {
        monitor(nodes, dev.respawn, signals).await;
        return Ok(());
    }

    let client = Coracle::builder()
        .endpoints(nodes.iter().map(|node| &node.url))
        .tls(tls.map_or_default(DevCertificates::client))
        .build()?;

    println!("\nThe demo is running. Open {}/ in a browser.", nodes[0].url);
    tokio::select! {
        () = monitor(nodes, dev.respawn, signals) => Ok(()),
        never = Box::pin(demo::run(&client)) => match never {},
    }
}

fn report_removal(folder: &Path) {
    println!("removed {}, left by a cluster that was killed", folder.display());
}

/// Creates and locks the directory, so that a second `dev` cannot overwrite its logs, PID files and data. File systems
/// without locks are not protected.
fn lock_directory(data: &Path) -> Result<File, Failure> {
    let folder = std::fs::create_dir_all(data).and_then(|()| File::open(data));
    let folder = folder.map_err(|e| Failure::Other(format!("{e} path={}", data.display())))?;
    if let Err(TryLockError::WouldBlock) = folder.try_lock() {
        return Err(Failure::Other(format!(
            "another `coracle dev` is running in {}: choose another directory with --data",
            data.display()
        )));
    }
    Ok(folder)
}

/// Builds the `serve` arguments of the node with this zero-based `index`.
fn serve_arguments(base: u16, nodes: u16, index: u16, data: &Path) -> Vec<OsString> {
    let members: Vec<String> =
        (0..nodes).map(|i| format!("n{}=127.0.0.1:{}", i + 1, ports(base, i).1)).collect();
    let (client, peer) = ports(base, index);
    let name = format!("n{}", index + 1);
    let mut arguments = vec!["serve".into(), "--data".into(), data.join(&name).into()];
    for (flag, value) in [
        ("--name", name),
        ("--listen", format!("127.0.0.1:{client}")),
        ("--peer-listen", format!("127.0.0.1:{peer}")),
        ("--initial-cluster", members.join(",")),
    ] {
        arguments.extend([flag.into(), value.into()]);
    }
    arguments
}

async fn start(
    dev: &DevArgs,
    data: &Path,
    tls: Option<&DevCertificates>,
    nodes: &mut Vec<DevNode>,
) -> Result<(), Failure> {
    for index in 0..dev.nodes {
        let name = format!("n{}", index + 1);
        let log = data.join(format!("{name}.log"));
        File::create(&log).map_err(|e| Failure::Other(format!("{e} path={}", log.display())))?;

        let mut argv = vec![executable::installed().into_os_string()];
        argv.extend(serve_arguments(dev.base_port, dev.nodes, index, data));
        argv.extend(tls.map(|tls| tls.for_node(&name)).transpose()?.unwrap_or_default());
        if tls.is_none() && data.join(tls::FOLDER).exists() {
            // An earlier run has used --tls.
            argv.push("--peer-allow-plain".into());
        }
        argv.extend(dev.console_dir.iter().flat_map(|folder| ["--console-dir".into(), folder.into()]));

        let pid = data.join(format!("{name}.pid"));
        let process = spawn(&argv, &log, &pid).await?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://127.0.0.1:{}", ports(dev.base_port, index).0);
        nodes.push(DevNode { name, url, log, pid, argv, process });
    }
    Ok(())
}

/// Starts a node in its own process group, so that Ctrl-C reaches only this process, which then shuts the nodes down.
async fn spawn(argv: &[OsString], log: &Path, pid: &Path) -> Result<RunningCommand<'static>, Failure> {
    let file = File::options().append(true).open(log)?;
    // A single node must not report readiness to the service manager on behalf of the whole cluster.
    let process =
        SupervisedCommand::new(argv).env_remove(NOTIFY_SOCKET).input(Vec::new()).log(file)?.start().await?;
    std::fs::write(pid, format!("{}\n", process.pid()))?;
    Ok(process)
}

/// Waits until every node is ready. Fails if one exits, or after [`READY_WITHIN`].
async fn wait_until_ready(nodes: &mut [DevNode], tls: Option<&DevCertificates>) -> Result<(), Failure> {
    let end = Instant::now() + READY_WITHIN;
    for node in nodes {
        let client = Coracle::builder()
            .endpoints([&node.url])
            .tls(tls.map_or_default(DevCertificates::client))
            .deadline(Duration::from_millis(500))
            .attempt_timeout(Duration::from_millis(500))
            .build()?;

        loop {
            if let Some(end) = node.process.poll() {
                return Err(startup_failure(node, end.status));
            }
            match client.ready().await {
                Ok(_) => break,
                Err(_) if Instant::now() < end => tokio::time::sleep(Duration::from_millis(50)).await,
                Err(error) => {
                    return Err(Failure::Other(format!(
                        "{} is not ready: {error} log={}",
                        node.name,
                        node.log.display()
                    )));
                }
            }
        }
    }
    Ok(())
}

fn startup_failure(node: &DevNode, status: ExitStatus) -> Failure {
    let log = std::fs::read(&node.log).unwrap_or_default();
    let text = String::from_utf8_lossy(&log);
    let lines: Vec<&str> = text.lines().collect();
    let tail = lines[lines.len().saturating_sub(5)..].join("\n  ");
    Failure::Other(format!("{} exited: {status} log={}\n  {tail}", node.name, node.log.display()))
}

/// The suggested locks differ from each other and from those that the demo holds, so that no command waits.
fn print_hints(nodes: &[DevNode], tls: Option<&DevCertificates>) {
    let Some(first) = nodes.first() else { return };
    let Some(last) = nodes.last() else { return };
    for node in nodes {
        println!("{}", node.summary());
    }

    let variables = tls.map_or_default(|tls| format!("\n  export {}", tls.variables()));
    let curl = if tls.is_some() { r#"curl --cacert "$CORACLE_CACERT""# } else { "curl" };
    println!(
        "\nConsole: {first}/\n\nTry:\n  export C={first} CORACLE_URL={all}{variables}\n  \
         {curl} $C/v1/kv/app/color -X PUT -d blue\n  \
         {curl} {last}/v1/kv/app/color\n  \
         {curl} -N \"$C/v1/kv?prefix=app/&watch=true\"\n  \
         {curl} -X POST \"$C/v1/locks/report/acquire?ttl=30s&wait=1m\"\n  \
         {curl} $C/v1/cluster\n  \
         coracle lock backup -- sleep 10\n  \
         coracle cluster health\n\nCtrl-C stops all.",
        first = first.url,
        last = last.url,
        all = nodes.iter().map(|node| node.url.as_str()).collect::<Vec<_>>().join(","),
    );
}

/// Reports nodes that exit and, with `respawn`, restarts them. Returns on a stop signal, or when no node is left.
async fn monitor(nodes: &mut [DevNode], respawn: bool, signals: &Signals) {
    let ends = nodes.iter_mut().map(|node| async move {
        loop {
            let status = node.process.wait().await.status;
            report!("coracle: {} exited: {status} log={}", node.name, node.log.display());
            if !respawn {
                return;
            }

            tokio::time::sleep(RESPAWN_AFTER).await;
            match spawn(&node.argv, &node.log, &node.pid).await {
                Ok(process) => node.process = process,
                Err(failure) => {
                    report!("coracle: cannot restart {}", node.name);
                    let _ = failure.report();
                    return;
                }
            }
            println!("{}", node.summary());
        }
    });

    tokio::select! {
        _ = join_all(ends) => {}
        () = signals.stop() => {}
    }
}

/// Sends SIGTERM to every node, and kills those that are still running after [`STOP_WITHIN`].
async fn stop(nodes: &mut [DevNode]) {
    let stops = nodes.iter_mut().map(|node| async {
        node.process.forward(Signal::SIGTERM);
        if tokio::time::timeout(STOP_WITHIN, node.process.wait()).await.is_err() {
            report!("coracle: {} did not stop in time; killing it", node.name);
            node.process.forward(Signal::SIGKILL);
            node.process.wait().await;
        }
    });
    join_all(stops).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_gets_the_full_initial_cluster() {
        let line = |index| {
            let arguments = serve_arguments(7070, 3, index, Path::new("d"));
            arguments.iter().map(|a| a.to_str().unwrap()).collect::<Vec<_>>().join(" ")
        };
        let cluster = "--initial-cluster n1=127.0.0.1:7071,n2=127.0.0.1:7171,n3=127.0.0.1:7271";
        assert_eq!(
            line(0),
            format!(
                "serve --data d/n1 --name n1 --listen 127.0.0.1:7070 --peer-listen 127.0.0.1:7071 {cluster}"
            )
        );
        assert_eq!(
            line(2),
            format!(
                "serve --data d/n3 --name n3 --listen 127.0.0.1:7270 --peer-listen 127.0.0.1:7271 {cluster}"
            )
        );
        assert!(ports(BASE_MAX, 8).1 < u16::MAX);
    }
}
