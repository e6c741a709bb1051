//! An unmodified HAProxy follows a service by DNS, and no request is lost.
//!
//! The program has two roles: the driver (default) and the `backend`, an HTTP server that returns its ID. README.md
//! describes the scenario.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use coracle_examples::{Cluster, Process, Signal, coracle_binary, get, installed, run_with_backends};
use coracle_test_support::ports;

const TIME_LIMIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(20);

#[tokio::main]
async fn main() -> ExitCode {
    run_with_backends("service_dns", play).await
}

async fn play(folder: &Path, sample: usize) -> Result<()> {
    let started = Instant::now();
    let dns_ports = [ports::reserve(), ports::reserve(), ports::reserve()];
    let mut cluster =
        Cluster::start_each(folder, |node| vec![format!("--dns-listen={}", dns_ports[node])]).await?;
    println!("cluster   {}, DNS on the ports {dns_ports:?}", cluster.urls());
    let mut site = Site { urls: cluster.urls(), port: ports::reserve(), sample, backends: BTreeMap::new() };
    for id in ["old-1", "old-2", "old-3"] {
        site.start_backend(id)?;
    }
    let _haproxy = start_haproxy(folder, site.port, &dns_ports)?;
    while !get(site.port, "/").await.is_ok_and(|(status, _)| status == 200) {
        ensure!(started.elapsed() < 2 * TIME_LIMIT, "HAProxy has found no backend");
        tokio::time::sleep(PAUSE).await;
    }
    // From here on, every request must succeed.
    println!("spread    {:?}", site.until_settled().await?);

    cluster.leader().await.kill9();
    println!("killed    the leader of the cluster: {:?}", site.until_settled().await?);

    for n in 1..=3 {
        site.start_backend(&format!("new-{n}"))?;
        let mut old = site.remove_backend(&format!("old-{n}"), Signal::TERM)?;
        let (spread, _) = tokio::try_join!(site.until_settled(), old.ended(TIME_LIMIT))?;
        println!("replaced  old-{n}: {spread:?}");
    }

    site.remove_backend("new-1", Signal::KILL)?;
    println!("killed    new-1: {:?}", site.until_settled().await?);
    println!("PASS      {:.1?}", started.elapsed());
    Ok(())
}

fn start_haproxy(folder: &Path, port: u16, dns_ports: &[u16]) -> Result<Process> {
    let mut configuration = include_str!("haproxy.cfg").replace("HTTP_PORT", &port.to_string());
    for (n, port) in (1..).zip(dns_ports) {
        configuration = configuration.replace(&format!("DNS_PORT_{n}"), &port.to_string());
    }
    std::fs::write(folder.join("haproxy.cfg"), configuration)?;
    let log = std::fs::File::create(folder.join("haproxy.log"))?;
    let mut command = Command::new(installed("haproxy")?);
    command.args(["-db", "-f"]).arg(folder.join("haproxy.cfg"));
    Process::start("haproxy", command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))
}

/// HAProxy's port, and the backends that should get its requests.
struct Site {
    urls: String,
    port: u16,
    /// The number of requests in one traffic sample.
    sample: usize,
    /// The port and the process of each backend, by ID.
    backends: BTreeMap<String, (u16, Process)>,
}

impl Site {
    fn start_backend(&mut self, id: &str) -> Result<()> {
        let port = ports::reserve();
        let mut command = Command::new(coracle_binary()?);
        command
            .args(["service", "register", "web", "--address", "127.0.0.1", "--port", &port.to_string()])
            .args(["--id", id, "--ttl", "5s", "--linger", "3s", "--"])
            .arg(std::env::current_exe()?)
            .args(["backend", "--port", &port.to_string()])
            .env("CORACLE_URL", &self.urls);
        let process = Process::start(id, command.stdin(Stdio::null()).stderr(Stdio::null()))?;
        self.backends.insert(id.to_owned(), (port, process));
        Ok(())
    }

    fn remove_backend(&mut self, id: &str, signal: Signal) -> Result<Process> {
        let (_, process) = self.backends.remove(id).context("no such backend")?;
        process.signal(signal)?;
        Ok(process)
    }

    /// Sends requests until HAProxy uses exactly the live backends, and returns each one's share of a sample.
    async fn until_settled(&self) -> Result<BTreeMap<String, usize>> {
        let began = Instant::now();
        let live = self.backends.values().map(|(port, _)| *port).collect();
        loop {
            let listed = self.ports_in_rotation().await?;
            let mut shares = BTreeMap::new();
            for _ in 0..if listed == live { self.sample } else { 5 } {
                let (status, body) = get(self.port, "/").await?;
                ensure!(status == 200, "a request was lost: HAProxy returned {status}");
                *shares.entry(body).or_default() += 1;
            }

            if listed == live && shares.keys().eq(self.backends.keys()) {
                return Ok(shares);
            }
            ensure!(
                began.elapsed() < TIME_LIMIT,
                "HAProxy uses the ports {listed:?} instead of {live:?}, with responses from {shares:?}"
            );
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Reads the ports of the servers that HAProxy has enabled from its statistics.
    async fn ports_in_rotation(&self) -> Result<BTreeSet<u16>> {
        let (_, table) = get(self.port, "/stats;csv").await?;
        let enabled = table.lines().filter(|row| !row.contains(",MAINT"));
        Ok(enabled
            .filter_map(|row| row.split_once(",127.0.0.1:")?.1.split(',').next()?.parse().ok())
            .collect())
    }
}
