//! Measures the time without writes after the leader is killed or paused. Each failover gets a new cluster.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use coracle_client::Coracle;
use futures::future::try_join_all;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use super::report::Outcome;
use super::row::Row;
use super::{REST, Targets};
use crate::cluster::{Cluster, ServiceKind, write_through};
use crate::grpc::Channel;
use crate::protobuf;

/// Election timeouts and the clients' backoff are random, so these rows need more samples than the others.
pub const FAILOVERS_PER_ROUND: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const OUTAGE_MAX: Duration = Duration::from_secs(30);

pub async fn measure(options: &Targets) -> Result<Vec<Outcome>> {
    let killed = [Row::Failover, Row::FailoverLeaderClient, Row::FailoverFollowerClient];
    let mut all = Vec::new();
    for (signal, rows) in [(Signal::KILL, &killed[..]), (Signal::STOP, &[Row::SilentLeader])] {
        if !rows.iter().any(|row| options.rows.contains(row)) {
            continue;
        }
        ensure!(
            options.programs.nodes >= 3,
            "the failover rows need --nodes 3 or more; select others with --rows"
        );

        let mut outcomes: Vec<_> =
            rows.iter().map(|&row| Outcome::new(row, Vec::new(), Vec::new())).collect();
        for round in 0..options.rounds * FAILOVERS_PER_ROUND {
            let mut times = Vec::new();
            for (program, clients) in options.default_programs(None)?.iter().zip([rows.len() - 1, 0]) {
                let name = format!("{:?}-{}-{round}", rows[0], program.title);
                // Each node preallocates its log, so the data of all failovers would take gigabytes.
                let directory = options.programs.directory()?;
                let cluster = program.start(options.programs.nodes, directory.path()).await?;
                let measured = timeout(OUTAGE_MAX, outages(&cluster, signal, clients)).await;
                // Without a quorum, a graceful stop would only wait for its timeout.
                (0..options.programs.nodes).try_for_each(|node| cluster.signal(node, Signal::KILL))?;

                let measured = measured.context("timed out").flatten().context(name.clone())?;
                eprintln!("{name}: no writes for {measured:.1?}");
                options.programs.kept(directory.path());
                times.push(measured);
            }

            for (outcome, ours) in outcomes.iter_mut().zip(&times[0]) {
                outcome.coracle.push(ours.as_secs_f64());
                outcome.etcd.push(times[1][0].as_secs_f64());
            }
        }
        all.extend(outcomes);
    }
    Ok(all)
}

/// Signals the leader, and returns the time until the first probe succeeds, then the time of one put by each of
/// `clients` Rust clients. The first client is connected to the leader, and the second to a follower.
async fn outages(cluster: &Cluster, signal: Signal, clients: usize) -> Result<Vec<Duration>> {
    // Coracle's members learn from their first pings that no proxy is between them.
    sleep(REST).await;
    let mut hosts = cluster.hosts();
    let leader = find_leader(&hosts).await?;
    hosts.rotate_left(leader);
    let mut connected = Vec::new();
    for first in 0..clients {
        let endpoints = hosts.iter().cycle().skip(first).take(hosts.len());
        connected.push(Coracle::connect(endpoints.map(|host| format!("http://{host}"))).await?);
    }
    // This is the worst case, because the followers have just heard from the leader.
    write_through(cluster.kind, &hosts[0]).await?;
    let signaled = Instant::now();
    cluster.signal(leader, signal)?;
    let puts = try_join_all(connected.iter().map(async |client| {
        client.kv().put("failover", "x").await?;
        anyhow::Ok(signaled.elapsed())
    }));
    let (written, puts) = tokio::join!(probe(cluster.kind, &hosts[1..]), puts);
    find_leader(&hosts[1..]).await.context("a write succeeded without a failover")?;
    Ok([vec![written - signaled], puts?].concat())
}

/// Starts writes until one succeeds. None waits for another, because a write that was forwarded to the old leader can
/// stay unanswered long after the election.
async fn probe(kind: ServiceKind, followers: &[String]) -> Instant {
    let mut writes = JoinSet::new();
    let mut ticks = interval(PROBE_INTERVAL);
    let mut followers = followers.iter().cycle();
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let host = followers.next().expect("the cluster has followers").clone();
                writes.spawn_local(timeout(PROBE_TIMEOUT, async move { write_through(kind, &host).await }));
            }
            Some(written) = writes.join_next() => if matches!(written, Ok(Ok(Ok(())))) {
                return Instant::now();
            }
        }
    }
}

/// Returns the index of the node whose status names its own member ID as the leader.
async fn find_leader(hosts: &[String]) -> Result<usize> {
    for (index, host) in hosts.iter().enumerate() {
        let channel = Channel::dial(host).await?;
        let status = channel.unary(&channel.method("/etcdserverpb.Maintenance/Status")?, &[]).await?;
        if protobuf::number(&status, 4)? == protobuf::number(protobuf::bytes(&status, 1)?, 2)? {
            return Ok(index);
        }
    }
    bail!("no node reports that it is the leader")
}
