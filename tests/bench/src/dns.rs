//! Compares the DNS queries per second of one Coracle node with those of one `CoreDNS` that reads from etcd.
//!
//! Both sides serve the same services from clusters of the same size, and are measured in turn.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use futures::future::try_join_all;
use serde_json::json;
use tokio::net::UdpSocket;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, free_ports};
use crate::http1::{Connection, Request};
use crate::processes::{ToF64, Watched};
use crate::record::{self, Machine};
use crate::table::{grouped, median};
use crate::{ProgramOptions, ServiceName, peers};

#[derive(Args)]
pub struct Dns {
    /// Number of services. The clients query them in turn
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    services: u16,
    /// Instances of each service. Their SRV records must fit into one UDP response
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=15))]
    instances: u8,
    /// Number of concurrent clients, each with one outstanding query
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,
    /// Length of each measurement
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Number of alternating rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Binary of coredns. By default it is built with Go and cached, as is etcd
    #[arg(long)]
    coredns: Option<PathBuf>,
    #[command(flatten)]
    programs: ProgramOptions,
}

const RECORD_TYPES: [(&str, u8); 2] = [("A", 1), ("SRV", 33)];
const WARMUP: Duration = Duration::from_millis(500);
/// A query without a response in this time counts as failed.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// One DNS server, and all processes that work for it.
struct Side {
    title: &'static str,
    address: SocketAddr,
    processes: Watched,
}

#[derive(Default)]
struct Tally {
    answered: u64,
    failed: u64,
}

pub async fn run(options: Dns) -> Result<()> {
    let window = crate::seconds("seconds", options.seconds)?;
    let programs = &options.programs;
    if programs.etcd.is_none() {
        peers::fetch(&peers::cache(), peers::go)?;
    }
    let coredns =
        options.coredns.clone().map_or_else(|| peers::fetch_coredns(&peers::cache(), peers::go), Ok)?;
    let mut coracle = programs.program(ServiceName::Coracle, &[])?;
    let etcd = programs.program(ServiceName::Etcd, &[])?;
    coracle.arguments.push("--dns-listen=127.0.0.1:0".to_owned());
    let directory = programs.directory()?;
    let ours = coracle.start(programs.nodes, &directory.path().join("coracle")).await?;
    let theirs = etcd.start(programs.nodes, &directory.path().join("etcd")).await?;
    options.register(&ours, &theirs).await?;

    let side = |title, address, servers| Side {
        title,
        address,
        processes: Watched { servers, ..Watched::default() },
    };
    let mut sides =
        vec![side("Coracle", dns_address(&directory.path().join("coracle/n1.log"))?, ours.pids())];
    let mut children = Vec::new();
    for (title, plugin) in [("CoreDNS on etcd", ""), ("CoreDNS on etcd, with its cache", "cache 2")] {
        let (child, address) = start_coredns(&coredns, directory.path(), &theirs, plugin)?;
        sides.push(side(title, address, theirs.pids().into_iter().chain(child.id()).collect()));
        children.push(child);
    }
    for side in &sides {
        let end = Instant::now() + START_TIMEOUT;
        while !options.offer(side.address, 1, WARMUP).await.is_ok_and(|it| it.answered > 0 && it.failed == 0)
        {
            ensure!(
                Instant::now() < end,
                "{} does not return all instances; rerun with --keep for its log",
                side.title
            );
            sleep(WARMUP).await;
        }
    }

    let machine = Machine::describe(None)?;
    let version = Command::new(&coredns).arg("-version").output().await?.stdout;
    let version = String::from_utf8_lossy(&version);
    println!("{}, {}, {}", coracle.version()?, version.lines().next().unwrap_or_default(), etcd.version()?);
    println!(
        "{}, {} cores, {}; {} nodes per cluster",
        record::now(),
        machine.cores,
        machine.cpu,
        programs.nodes
    );
    println!(
        "{} services of {} instances, {} UDP clients\n",
        options.services, options.instances, options.clients
    );
    options.compare(&sides, window).await?;
    programs.kept(directory.path());
    Ok(())
}

impl Dns {
    /// Stores the same instances in Coracle, and in etcd in the layout that `CoreDNS` reads.
    async fn register(&self, coracle: &Cluster, etcd: &Cluster) -> Result<()> {
        let mut ours = Connection::dial(&coracle.hosts()[0]).await?;
        let mut theirs = Connection::dial(&etcd.hosts()[0]).await?;
        for service in 0..self.services {
            for instance in 1..=self.instances {
                let [high, low] = service.to_be_bytes();
                let address = format!("10.{high}.{low}.{instance}");
                let path = format!("/v1/services/s{service}/instances/i{instance}?permanent=true");
                write(&mut ours, "PUT", &path, &json!({ "address": address, "port": 80 })).await?;
                let key = BASE64_STANDARD.encode(format!("/skydns/coracle/service/s{service}/i{instance}"));
                let value =
                    BASE64_STANDARD.encode(json!({ "host": address, "port": 80, "ttl": 2 }).to_string());
                write(&mut theirs, "POST", "/v3/kv/put", &json!({ "key": key, "value": value })).await?;
            }
        }
        Ok(())
    }

    /// Measures the sides in turn, and prints the medians as a Markdown table. The first side is Coracle.
    async fn compare(&self, sides: &[Side], window: Duration) -> Result<()> {
        println!("| Records | Server | Queries per second | CPU per query | Failed | Coracle ÷ this |");
        println!("|---|---|--:|--:|--:|--:|");

        for (name, kind) in RECORD_TYPES {
            let mut results = vec![(Vec::new(), Vec::new(), 0); sides.len()];
            for _ in 0..self.rounds {
                for (side, (rates, costs, failed)) in sides.iter().zip(&mut results) {
                    self.offer(side.address, kind, WARMUP).await?;

                    let before = side.processes.read()?.servers;
                    let began = Instant::now();
                    let tally = self.offer(side.address, kind, window).await?;
                    let cpu = side.processes.read()?.servers.saturating_sub(before);
                    let answered = tally.answered.to_f64();

                    ensure!(tally.answered > 0, "{} answered no {name} query with all instances", side.title);
                    rates.push(answered / began.elapsed().as_secs_f64());
                    costs.push(cpu.as_secs_f64() * 1e6 / answered);
                    *failed += tally.failed;
                }
            }

            for (side, (rates, costs, failed)) in sides.iter().zip(&results) {
                let rate = grouped(median(rates));
                let cost = median(costs);
                let ratio = median(&results[0].0) / median(rates);
                println!("| {name} | {} | {rate} | {cost:.0} µs | {failed} | {ratio:.2} |", side.title);
            }
        }
        Ok(())
    }

    /// Runs all clients for `window`.
    async fn offer(&self, server: SocketAddr, kind: u8, window: Duration) -> Result<Tally> {
        let queries: Vec<_> = (0..self.services).map(|service| query(service, kind)).collect();
        let end = Instant::now() + window;

        let client = async |number: u16| {
            let socket = UdpSocket::bind("127.0.0.1:0").await?;
            socket.connect(server).await?;
            let mut tally = Tally::default();
            let mut response = [0; 1232];

            for query in queries.iter().cycle().skip(number.into()).take_while(|_| Instant::now() < end) {
                socket.send(query).await?;
                // A late response to an earlier query has another ID.
                let receive = async {
                    loop {
                        let length = socket.recv(&mut response).await?;
                        if response[..2] == query[..2] {
                            return anyhow::Ok(is_complete(&response[..length], self.instances));
                        }
                    }
                };
                match timeout(QUERY_TIMEOUT, receive).await.ok().transpose()? {
                    Some(true) => tally.answered += 1,
                    Some(false) | None => tally.failed += 1,
                }
            }
            anyhow::Ok(tally)
        };

        let tallies = try_join_all((0..self.clients).map(client)).await?;
        let sum = |count: fn(&Tally) -> u64| tallies.iter().map(count).sum();
        Ok(Tally { answered: sum(|it| it.answered), failed: sum(|it| it.failed) })
    }
}

/// A query for `sNUMBER.service.coracle` that accepts 1232 bytes. Its ID is the service's number.
fn query(service: u16, kind: u8) -> Vec<u8> {
    let mut message = [&service.to_be_bytes()[..], &[0, 0, 0, 1, 0, 0, 0, 0, 0, 1]].concat();
    for label in [&format!("s{service}"), "service", "coracle", ""] {
        message.extend(u8::try_from(label.len()));
        message.extend(label.as_bytes());
    }
    message.extend([0, kind, 0, 1, 0, 0, 41, 0x04, 0xD0, 0, 0, 0, 0, 0, 0]);
    message
}

/// Whether a response has no error, is not truncated, and has one answer for each instance.
pub fn is_complete(response: &[u8], instances: u8) -> bool {
    const TRUNCATED: u8 = 0x02;
    const RESPONSE_CODE: u8 = 0x0F;
    matches!(*response, [_, _, flags, code, _, _, 0, answers, ..]
        if flags & TRUNCATED == 0 && code & RESPONSE_CODE == 0 && answers == instances)
}

async fn write(
    connection: &mut Connection,
    method: &'static str,
    path: &str,
    body: &serde_json::Value,
) -> Result<()> {
    let body = body.to_string();
    let request =
        Request { method, path: format_args!("{path}"), headers: format_args!(""), body: body.as_bytes() };
    let status = connection.call(request).await?.status;
    ensure!(status < 300, "{method} {path} returned status {status}");
    Ok(())
}

/// Reads the port that a node was assigned for DNS from its log.
fn dns_address(log: &Path) -> Result<SocketAddr> {
    let text = fs::read_to_string(log)?;
    let address =
        text.split_once("serving DNS listen=").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    address.with_context(|| format!("the node did not log its DNS address log={}", log.display()))
}

fn start_coredns(
    program: &Path,
    directory: &Path,
    etcd: &Cluster,
    plugin: &str,
) -> Result<(Child, SocketAddr)> {
    let port = free_ports(1)?[0];
    let endpoints = etcd.hosts().iter().map(|host| format!("http://{host}")).collect::<Vec<_>>().join(" ");
    let file = directory.join(format!("Corefile-{port}"));
    fs::write(
        &file,
        format!("coracle:{port} {{\nbind 127.0.0.1\n{plugin}\netcd {{\nendpoint {endpoints}\n}}\n}}\n"),
    )?;
    let log = File::create(file.with_extension("log"))?;
    let mut command = Command::new(program);
    command.arg("-conf").arg(file).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
    let child = command.spawn().with_context(|| format!("start {}", program.display()))?;
    Ok((child, ([127, 0, 0, 1], port).into()))
}
