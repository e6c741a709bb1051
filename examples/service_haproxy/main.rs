//! HAProxy's backends follow a service: traffic goes only to live instances, and no request is lost.
//!
//! The program has two roles: the driver (default) and the `backend`, an HTTP server that returns its ID. README.md
//! describes the scenario. `follow.sh` is the only link between HAProxy and Coracle.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use coracle_client::api;
use coracle_examples::{Cluster, Process, Signal, coracle_binary, get, installed, run_with_backends};
use coracle_test_support::ports;

const SERVICE: &str = "web";
/// The TTL is short so that the example does not wait long for a dead backend to expire.
const TTL: &str = "2s";

#[tokio::main]
async fn main() -> ExitCode {
    run_with_backends("service_haproxy", play).await
}

struct Stage {
    urls: String,
    port: u16,
    /// The number of requests in one traffic sample.
    requests: usize,
}

async fn play(folder: &Path, requests: usize) -> Result<()> {
    let started = Instant::now();
    let mut cluster = Cluster::start(folder, &[]).await?;
    println!("cluster   {}", cluster.urls());
    let stage = Stage { urls: cluster.urls(), port: ports::reserve(), requests };
    let service = cluster.client().await?.service(SERVICE);
    let mut config = api::ServiceSpec::default();
    config.deregister_after = Some("1h".parse()?);
    service.set_config(&config).await?;

    let mut backends = BTreeMap::new();
    for (n, port) in std::iter::repeat_with(ports::reserve).take(3).enumerate() {
        let id = format!("b{n}");
        backends.insert(id.clone(), stage.backend(&id, port)?);
    }

    let haproxy = stage.haproxy(folder)?;
    // A signal to reload would be its end before it is ready for one.
    stage.until_responding().await?;
    let _follow = stage.follow(folder, &haproxy)?;
    println!("haproxy   http://127.0.0.1:{} follows the service {SERVICE}", stage.port);

    stage.until_only(&["b0", "b1", "b2"]).await?;
    stage.check_spread().await?;

    cluster.leader().await.kill9();
    println!("killed    the leader of the cluster");
    stage.only(&["b0", "b1", "b2"]).await?;

    // From here on requests never stop, and none may fail: not while one leaves, not when one dies.
    service.drain_instance("b0", Duration::from_mins(1)).await?;
    let took = stage.until_only(&["b1", "b2"]).await?;
    stage.only(&["b1", "b2"]).await?;
    println!("drained   b0: no more requests {took:.1?} later, though it still runs");

    backends["b1"].signal(Signal::TERM)?;
    let took = stage.until_only(&["b2"]).await?;
    backends.get_mut("b1").context("b1 is there")?.ended(Duration::from_secs(5)).await?;
    stage.only(&["b2"]).await?;
    println!("stopped   b1: deregistered as its process ended, no more requests {took:.1?} later");

    backends.insert("b3".to_owned(), stage.backend("b3", ports::reserve())?);
    let took = stage.until_only(&["b2", "b3"]).await?;
    println!("new       b3: gets its share {took:.1?} later");

    // Nobody says goodbye for it: the watcher dies with it, and HAProxy goes on to the next until the ttl is over.
    backends["b2"].signal(Signal::KILL)?;
    let took = stage.until_only(&["b3"]).await?;
    let removed = stage.one_server_left(folder).await?;
    stage.only(&["b3"]).await?;
    println!(
        "killed    b2: skipped {took:.1?} later, removed from the configuration {removed:.1?} after that"
    );
    println!("PASS      {:.1?}", started.elapsed());
    Ok(())
}

impl Stage {
    /// Starts a backend under `coracle service register`, which keeps it registered while it runs.
    fn backend(&self, id: &str, port: u16) -> Result<Process> {
        let port = port.to_string();
        let mut command = Command::new(coracle_binary()?);
        command
            .args(["service", "register", SERVICE, "--address", "127.0.0.1", "--port", &port])
            .args(["--id", id, "--ttl", TTL, "--linger", "1s", "--"])
            .arg(std::env::current_exe()?)
            .args(["backend", "--port", &port])
            .env("CORACLE_URL", &self.urls);
        Process::start(id, command.stdin(Stdio::null()).stderr(Stdio::null()))
    }

    /// Starts HAProxy without any backends.
    fn haproxy(&self, folder: &Path) -> Result<Process> {
        let head = include_str!("haproxy.cfg")
            .replace("FOLDER", &folder.display().to_string())
            .replace("PORT", &self.port.to_string());
        std::fs::write(folder.join("head.cfg"), &head)?;
        std::fs::write(folder.join("haproxy.cfg"), &head)?;
        let log = std::fs::File::create(folder.join("haproxy.log"))?;
        let mut command = Command::new(installed("haproxy")?);
        command.arg("-W").arg("-f").arg(folder.join("haproxy.cfg"));
        Process::start("haproxy", command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))
    }

    fn follow(&self, folder: &Path, haproxy: &Process) -> Result<Process> {
        let log = std::fs::File::create(folder.join("follow.log"))?;
        let mut command = Command::new(coracle_binary()?);
        command
            .args(["service", "watch", SERVICE, "--"])
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/service_haproxy/follow.sh"))
            .env("CORACLE_URL", &self.urls)
            .env("HAPROXY_FOLDER", folder)
            .env("HAPROXY_PID", haproxy.pid().to_string());
        Process::start(
            "coracle service watch",
            command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log),
        )
    }

    /// Waits until the configuration has a single server, and returns how long that took.
    async fn one_server_left(&self, folder: &Path) -> Result<Duration> {
        let began = Instant::now();
        loop {
            self.ask().await?;
            let config = std::fs::read_to_string(folder.join("haproxy.cfg"))?;
            if config.lines().filter(|line| line.trim_start().starts_with("server ")).count() == 1 {
                return Ok(began.elapsed());
            }
            ensure!(began.elapsed() < Duration::from_secs(30), "still several servers:\n{config}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Sends one request through HAProxy and returns the ID of the backend that responded.
    async fn ask(&self) -> Result<String> {
        let (status, body) = get(self.port, "/").await?;
        ensure!(status == 200, "HAProxy returned {status}: {}", body.trim());
        Ok(body)
    }

    /// Counts the responses of each backend.
    async fn look(&self) -> Result<BTreeMap<String, usize>> {
        let mut answered = BTreeMap::new();
        for _ in 0..self.requests {
            *answered.entry(self.ask().await?).or_default() += 1;
        }
        Ok(answered)
    }

    /// Checks that all of these backends respond, and no others.
    async fn only(&self, ids: &[&str]) -> Result<()> {
        let answered = self.look().await?;
        ensure!(answered.keys().eq(ids), "responses came from {answered:?}, not from {ids:?}");
        Ok(())
    }

    /// Sends requests until only these backends have responded for a while, and returns how long that took. Requests may
    /// fail during startup, but not afterwards.
    async fn until_only(&self, ids: &[&str]) -> Result<Duration> {
        let began = Instant::now();
        let mut failed = None;
        loop {
            let mut answered = BTreeMap::new();
            let round = Instant::now();
            for _ in 0..8 * ids.len() {
                match self.ask().await {
                    Ok(id) => *answered.entry(id).or_insert(0) += 1,
                    Err(error) => failed = Some(error),
                }
            }

            let starting = ids.len() == 3;
            if let Some(error) = failed.take().filter(|_| !starting) {
                return Err(error.context(format!("a request failed while traffic moved to {ids:?}")));
            }
            if answered.keys().eq(ids) && answered.values().sum::<usize>() == 8 * ids.len() {
                return Ok(round - began);
            }

            if began.elapsed() > Duration::from_secs(30) {
                bail!("responses came from {answered:?} after {:?}, not from {ids:?}", began.elapsed());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until HAProxy responds, with any status.
    async fn until_responding(&self) -> Result<()> {
        let end = Instant::now() + Duration::from_secs(20);
        while get(self.port, "/").await.is_err() {
            ensure!(Instant::now() < end, "HAProxy did not respond");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Checks that each backend gets more than a quarter of the requests.
    async fn check_spread(&self) -> Result<()> {
        let requests = self.requests;
        let spread = self.look().await?;
        for (id, share) in &spread {
            ensure!(share * 4 > requests, "{id} got {share} of {requests}: {spread:?}");
        }
        println!("spread    {requests} requests: {spread:?}");
        Ok(())
    }
}
