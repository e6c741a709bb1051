//! `dev`: a cluster of real processes on this machine, to try things.

use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use clap::builder::{PathBufValueParser, TypedValueParser};
use coracle_client::Coracle;
use coracle_server::{NOTIFY_SOCKET, config};
use futures::future::join_all;

use crate::dev_ports::{self, BASE_MAX, ports};
use crate::dev_tls::{self, Certificates};
use crate::ephemeral::Ephemeral;
use crate::exit::Failure;
use crate::supervisor::{Command, Running, Signal, Signals, program};

const RESPAWN_AFTER: Duration = Duration::from_secs(1);
const READY_WITHIN: Duration = Duration::from_secs(30);
/// A node drains for 10 s when stopped.
const STOP_WITHIN: Duration = Duration::from_secs(12);

/// Real processes with data directories of their own; Ctrl-C stops them
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  coracle dev\n  coracle dev --ephemeral\n  coracle dev --nodes 5 --base-port 9000\n  coracle dev --tls\n  \
                        coracle dev --ephemeral --respawn    kill nodes as you like: they come back\n\n\
                        Each node writes its log to DIR/NAME.log; its process id is in DIR/NAME.pid.\n\
                        Kill one to see the others go on: kill -9 $(cat coracle-dev/n1.pid)"
)]
pub struct Dev {
    /// How many nodes: 1, 3 or 5 make sense
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Remove the data at the end
    #[arg(long)]
    ephemeral: bool,
    /// Start a node again when it ends, after a second
    #[arg(long)]
    respawn: bool,
    /// Speak TLS with clients and between the nodes, with certificates made for it
    #[arg(long)]
    tls: bool,
    /// Clients of the first node; its peers on the next, each further node 100 higher
    #[arg(long, default_value_t = 7070, value_parser = clap::value_parser!(u16).range(1..=i64::from(BASE_MAX)))]
    base_port: u16,
    /// Where the data goes [default: ./coracle-dev, or a temporary directory with --ephemeral]
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    data: Option<PathBuf>,
}

struct Node {
    name: String,
    url: String,
    log: PathBuf,
    /// Where its process id is, for `kill -9 $(cat n1.pid)`.
    pid: PathBuf,
    /// How it is started, now and again.
    argv: Vec<OsString>,
    process: Running<'static>,
}

impl Node {
    fn line(&self) -> String {
        let pid = self.process.pid();
        format!("{}  {}  pid {pid}  log {}", self.name, self.url, self.log.display())
    }
}

pub async fn run(dev: Dev) -> Result<(), Failure> {
    dev_ports::check(dev.base_port, dev.nodes)?;
    let signals = Signals::listen();
    // Dropped, and with it removed, when this function ends.
    let mut temporary = None;
    let data = match (&dev.data, dev.ephemeral) {
        (Some(data), _) => data.clone(),
        (None, false) => PathBuf::from("coracle-dev"),
        (None, true) => temporary.insert(Ephemeral::new()?).path().to_owned(),
    };
    // A temporary directory is locked already.
    let _occupied = temporary.is_none().then(|| occupy(&data)).transpose()?;
    let mut nodes = Vec::new();
    let tls = dev.tls.then(|| Certificates::make(&data)).transpose()?;
    let mut result = start(&dev, &data, tls.as_ref(), &mut nodes).await;
    if result.is_ok() {
        result = tokio::select! {
            ready = ready(&mut nodes, tls.as_ref()) => match ready {
                Ok(()) => {
                    print_hints(&nodes, tls.as_ref());
                    watch_over(&mut nodes, dev.respawn, &signals).await;
                    Ok(())
                }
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
                let _ = std::fs::remove_dir_all(data.join(dev_tls::FOLDER));
            }
            // Only if nothing else is in it.
            let _ = std::fs::remove_dir(&data);
        }
    }
    result
}

/// Keep a second `dev` from the logs, process ids and data of this one, where the file system has locks.
fn occupy(data: &Path) -> Result<File, Failure> {
    let folder = std::fs::create_dir_all(data).and_then(|()| File::open(data));
    let folder = folder.map_err(|e| Failure::Other(format!("{e} path={}", data.display())))?;
    if let Err(TryLockError::WouldBlock) = folder.try_lock() {
        return Err(Failure::Other(format!(
            "another `coracle dev` runs in {}: choose another directory with --data",
            data.display()
        )));
    }
    Ok(folder)
}

/// Arguments of `serve` for a node.
fn arguments(base: u16, nodes: u16, index: u16, data: &Path) -> Vec<OsString> {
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
    dev: &Dev,
    data: &Path,
    tls: Option<&Certificates>,
    nodes: &mut Vec<Node>,
) -> Result<(), Failure> {
    for index in 0..dev.nodes {
        let name = format!("n{}", index + 1);
        let log = data.join(format!("{name}.log"));
        File::create(&log).map_err(|e| Failure::Other(format!("{e} path={}", log.display())))?;
        let mut argv = vec![program::installed().into_os_string()];
        argv.extend(arguments(dev.base_port, dev.nodes, index, data));
        argv.extend(tls.map(|tls| tls.for_node(&name)).transpose()?.unwrap_or_default());
        let pid = data.join(format!("{name}.pid"));
        let process = spawn(&argv, &log, &pid).await?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://127.0.0.1:{}", ports(dev.base_port, index).0);
        nodes.push(Node { name, url, log, pid, argv, process });
    }
    Ok(())
}

/// Start a node, in a group of its own, so that Ctrl-C reaches us alone and we stop the nodes in order.
async fn spawn(argv: &[OsString], log: &Path, pid: &Path) -> Result<Running<'static>, Failure> {
    let file = File::options().append(true).open(log)?;
    // No node speaks to a service manager for all of them.
    let process = Command::new(argv).env_remove(NOTIFY_SOCKET).input(Vec::new()).log(file)?.start().await?;
    std::fs::write(pid, format!("{}\n", process.pid()))?;
    Ok(process)
}

/// Wait until every node serves.
async fn ready(nodes: &mut [Node], tls: Option<&Certificates>) -> Result<(), Failure> {
    let end = Instant::now() + READY_WITHIN;
    for node in nodes {
        let client = Coracle::builder()
            .endpoints([&node.url])
            .tls(tls.map(Certificates::client).unwrap_or_default())
            .deadline(Duration::from_millis(500))
            .attempt_timeout(Duration::from_millis(500))
            .build()?;
        loop {
            if let Some(end) = node.process.look() {
                return Err(died(node, end.status));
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

fn died(node: &Node, status: ExitStatus) -> Failure {
    let log = std::fs::read(&node.log).unwrap_or_default();
    let text = String::from_utf8_lossy(&log);
    let lines: Vec<&str> = text.lines().collect();
    let tail = lines[lines.len().saturating_sub(5)..].join("\n  ");
    Failure::Other(format!("{} ended: {status} log={}\n  {tail}", node.name, node.log.display()))
}

fn print_hints(nodes: &[Node], tls: Option<&Certificates>) {
    let (Some(first), Some(last)) = (nodes.first(), nodes.last()) else { return };
    for node in nodes {
        println!("{}", node.line());
    }
    let variables = tls.map(|tls| format!("\n  export {}", tls.variables())).unwrap_or_default();
    let curl = if tls.is_some() { r#"curl --cacert "$CORACLE_CACERT""# } else { "curl" };
    println!(
        "\nTry:\n  export C={first} CORACLE_URL={all}{variables}\n  \
         {curl} $C/v1/kv/app/color -X PUT -d blue\n  \
         {curl} {last}/v1/kv/app/color\n  \
         {curl} -N \"$C/v1/kv?prefix=app/&watch=true\"\n  \
         {curl} -X POST \"$C/v1/locks/deploy/acquire?ttl=30s&wait=1m\"\n  \
         {curl} $C/v1/cluster\n  \
         coracle lock deploy -- sleep 10\n  \
         coracle cluster health\n\nCtrl-C stops all.",
        first = first.url,
        last = last.url,
        all = nodes.iter().map(|node| node.url.as_str()).collect::<Vec<_>>().join(","),
    );
}

/// Tell when a node ends, and start it again if asked to, until somebody wants us to stop or none is left.
async fn watch_over(nodes: &mut [Node], respawn: bool, signals: &Signals) {
    let ends = nodes.iter_mut().map(|node| async move {
        loop {
            let status = node.process.ended().await.status;
            say!("coracle: {} ended: {status} log={}", node.name, node.log.display());
            if !respawn {
                return;
            }
            tokio::time::sleep(RESPAWN_AFTER).await;
            match spawn(&node.argv, &node.log, &node.pid).await {
                Ok(process) => node.process = process,
                Err(failure) => {
                    say!("coracle: {} cannot be started again", node.name);
                    failure.report();
                    return;
                }
            }
            println!("{}", node.line());
        }
    });
    tokio::select! {
        _ = join_all(ends) => {}
        () = signals.stop() => {}
    }
}

/// Ask every node to stop; kill those that do not.
async fn stop(nodes: &mut [Node]) {
    let stops = nodes.iter_mut().map(|node| async {
        node.process.pass_on(Signal::SIGTERM);
        if tokio::time::timeout(STOP_WITHIN, node.process.ended()).await.is_err() {
            say!("coracle: {} does not stop, killing it", node.name);
            node.process.pass_on(Signal::SIGKILL);
            node.process.ended().await;
        }
    });
    join_all(stops).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_is_told_of_all() {
        let line = |index| {
            let arguments = arguments(7070, 3, index, Path::new("d"));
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
