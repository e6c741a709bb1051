//! The scenario that every DNS client must pass: a killed instance leaves rotation, a rolling restart loses no
//! request, and a service of 40 instances is complete.
//!
//! No client retries a request, so each request that is sent to a stopped instance fails.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Result, ensure};
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

pub const NAME: &str = "web.service.coracle";
/// An instance that is still in a rotation of four is missed by this many requests once in a million times.
const SAMPLE: usize = 48;

/// A client under test.
pub struct Scenario<F> {
    /// The port of all instances. Instance `n` listens on 127.0.1.`n`.
    pub port: u16,
    /// Resolves [`NAME`], sends requests, and returns the numbers of the instances that responded.
    pub call: F,
    /// Whether the client fails over between DNS servers, so that the nodes can be restarted too.
    pub restarts_nodes: bool,
}

/// An HTTP server that responds with its number. Dropping it kills it without deregistering.
struct Instance {
    number: u8,
    tasks: JoinSet<()>,
}

impl<F: AsyncFn() -> Result<Vec<u8>>> Scenario<F> {
    pub async fn run(&self, cluster: &mut Cluster) {
        let http = cluster.nodes[0].http().clone();
        let mut instances = Vec::new();
        for number in 1..=3 {
            instances.push(self.start(&http, number).await);
        }
        let mut victim = self.listen(4).await;
        let renewer = http.clone();
        let body = self.description(4);
        victim.tasks.spawn(async move {
            loop {
                drop(renewer.put(&format!("{}?ttl=2s", path(4)), body.clone()).send().await);
                sleep(Duration::from_millis(300)).await;
            }
        });
        self.until_reaches(&[1, 2, 3, 4]).await;
        drop(victim);
        self.until_only(cluster, &[1, 2, 3]).await;

        let is_done = Cell::new(false);
        let in_flight = Mutex::new(());
        let load = async {
            while !is_done.get() {
                let guard = in_flight.lock().await;
                (self.call)().await.expect("no request is lost during the rolling restart");
                drop(guard);
                sleep(Duration::from_millis(20)).await;
            }
        };
        let restart = async {
            self.restart_all(cluster, &mut instances, &in_flight).await;
            is_done.set(true);
        };
        tokio::join!(load, restart);

        for number in 14..=50 {
            instances.push(self.start(&http, number).await);
        }
        assert_eq!(instances.len(), 40);
        self.until_reaches(&numbers(&instances)).await;
    }

    /// Replaces each instance in turn, and stops the old one once it gets no more requests.
    async fn restart_all(&self, cluster: &mut Cluster, instances: &mut [Instance], in_flight: &Mutex<()>) {
        let http = cluster.nodes[0].http().clone();
        for index in 0..instances.len() {
            let new = self.start(&http, instances[index].number + 10).await;
            let old = std::mem::replace(&mut instances[index], new);
            wait::until("the instance is deregistered", || async {
                let reply = http.delete(&path(old.number)).send().await?;
                ensure!(matches!(reply.status, 200 | 404), "{reply:?}");
                Ok(())
            })
            .await;
            if self.restarts_nodes {
                cluster.nodes[index].terminate().await;
                cluster.nodes[index].restart().await;
            }
            self.until_only(cluster, &numbers(instances)).await;
            // The request that is in flight may have resolved the name earlier.
            drop(in_flight.lock().await);
            drop(old);
        }
    }

    async fn start(&self, http: &HttpClient, number: u8) -> Instance {
        let instance = self.listen(number).await;
        wait::until("the instance is registered", || async {
            let reply = http.put(&path(number), self.description(number)).send().await?;
            ensure!(reply.status < 300, "{reply:?}");
            Ok(())
        })
        .await;
        instance
    }

    fn description(&self, number: u8) -> String {
        json!({"address": ip(number).to_string(), "port": self.port}).to_string()
    }

    async fn listen(&self, number: u8) -> Instance {
        let listener = TcpListener::bind((ip(number), self.port)).await.unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let mut lines = BufReader::new(stream).lines();
                    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
                    lines.get_mut().write_all(format!("HTTP/1.0 200 OK\r\n\r\n{number}").as_bytes()).await
                });
            }
        });
        Instance { number, tasks }
    }

    /// Waits until each of these instances has responded.
    async fn until_reaches(&self, expected: &[u8]) {
        let missing = Cell::new(expected.iter().copied().collect::<BTreeSet<_>>());
        wait::until("every instance responds", || async {
            let responded = self.sample().await?;
            let left = &missing.take() - &responded;
            missing.set(left.clone());
            ensure!(left.is_empty(), "no response from {left:?}");
            Ok(())
        })
        .await;
    }

    /// Waits until a whole sample succeeds and reaches exactly these instances.
    async fn until_only(&self, cluster: &Cluster, expected: &[u8]) {
        // A node that lags could return a removed instance to the client after a good sample.
        for node in &cluster.nodes {
            wait::until("the node has applied the removal", || async {
                let reply = node.http().get("/v1/services/web?healthy=true").send().await?;
                ensure!(reply.status == 200 && reply.json()["healthy"] == expected.len(), "{reply:?}");
                Ok(())
            })
            .await;
        }
        wait::until(&format!("only {expected:?} respond"), || async {
            let responded = self.sample().await?;
            ensure!(responded == expected.iter().copied().collect(), "responses from {responded:?}");
            Ok(())
        })
        .await;
    }

    async fn sample(&self) -> Result<BTreeSet<u8>> {
        let mut responded = Vec::new();
        while responded.len() < SAMPLE {
            responded.extend((self.call)().await?);
        }
        Ok(responded.into_iter().collect())
    }
}

fn ip(number: u8) -> IpAddr {
    [127, 0, 1, number].into()
}

fn path(number: u8) -> String {
    format!("/v1/services/web/instances/{number}")
}

fn numbers(instances: &[Instance]) -> Vec<u8> {
    instances.iter().map(|instance| instance.number).collect()
}

/// Sends a request to each address, and returns the numbers of the instances that responded.
pub async fn call_each(addresses: impl IntoIterator<Item = SocketAddr>) -> Result<Vec<u8>> {
    let mut responded = Vec::new();
    for address in addresses {
        let mut stream = TcpStream::connect(address).await?;
        let mut response = String::new();
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
        stream.read_to_string(&mut response).await?;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        ensure!(head.contains(" 200 "), "{address} returned {response:?}");
        responded.push(body.parse()?);
    }
    ensure!(!responded.is_empty(), "the name has no addresses");
    Ok(responded)
}
