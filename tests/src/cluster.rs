//! Bootstraps a test cluster of real processes.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{anyhow, ensure};
use coracle_test_support::wait;
use tempfile::TempDir;

use crate::event_log::EventLog;
use crate::http::HttpClient;
use crate::node::{Node, START_TIMEOUT};

/// `serve` arguments with which a stall of a second or two causes no election. A failover takes about six seconds.
pub const STABLE_TIMEOUTS: &[&str] = &["--election-timeout", "2s", "--request-timeout", "10s"];

/// The nodes `n1`, `n2`, … of one cluster, including those that joined later.
pub struct Cluster {
    pub nodes: Vec<Node>,
    /// Declared after `nodes`, so that it is deleted after their processes are killed.
    folder: TempDir,
}

impl Cluster {
    /// Starts `count` nodes and waits until all serve.
    pub async fn start(count: usize) -> Self {
        Self::start_with(count, &[]).await
    }

    /// Like [`Self::start`], with [`STABLE_TIMEOUTS`].
    pub async fn start_stable(count: usize) -> Self {
        Self::start_with(count, STABLE_TIMEOUTS).await
    }

    /// Like [`Self::start`], with extra `serve` arguments for every node.
    pub async fn start_with(count: usize, arguments: &[&str]) -> Self {
        let mut cluster = Self::prepare(count);
        for node in &mut cluster.nodes {
            node.add_args(arguments);
        }
        for node in &mut cluster.nodes {
            node.start();
        }
        cluster.ready().await;
        cluster
    }

    /// Configures `count` nodes without starting them.
    ///
    /// # Panics
    /// If the temporary directory cannot be created.
    #[must_use]
    pub fn prepare(count: usize) -> Self {
        let folder = TempDir::with_prefix("coracle-test-").expect("a temporary folder");
        Self { nodes: initial_members(count, folder.path()), folder }
    }

    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Waits until every running node is ready.
    pub async fn ready(&mut self) {
        for node in &mut self.nodes {
            if node.is_running() {
                node.ready().await;
            }
        }
    }

    #[must_use]
    pub fn clients(&self) -> Vec<HttpClient> {
        self.nodes.iter().map(|node| node.http().clone()).collect()
    }

    /// Waits until all running nodes agree on a running leader, and returns its index.
    pub async fn leader(&mut self) -> usize {
        leader_of(&mut self.nodes).await
    }

    /// Waits until a node other than `old`, which is paused or down, reports that it leads.
    pub async fn leader_replaced(&self, old: usize) {
        wait::until("another node leads", || async {
            for (_, node) in self.nodes.iter().enumerate().filter(|(index, _)| *index != old) {
                let status = node.status().await?;
                if status["leader"] == status["member_id"] {
                    return Ok(());
                }
            }
            Err(anyhow!("{} has no successor", self.nodes[old].name))
        })
        .await;
    }

    /// Returns the index of a running follower.
    ///
    /// # Panics
    /// If there is none.
    pub async fn follower(&mut self) -> usize {
        let leader = self.leader().await;
        let count = self.nodes.len();
        (0..count).find(|&index| index != leader && self.nodes[index].is_running()).expect("a second node")
    }

    /// Reads the event log of every running node, checks that all are equal, and returns it.
    ///
    /// # Panics
    /// If two nodes differ.
    pub async fn agreed_event_log(&mut self) -> EventLog {
        self.converged().await;
        let mut logs = Vec::new();
        for node in &mut self.nodes {
            if node.is_running() {
                logs.push((node.name.clone(), EventLog::read(node.http()).await));
            }
        }
        let (first, log) = logs.pop().expect("a running node");
        for (name, other) in logs {
            let differs = other.changes.iter().zip(&log.changes).find(|(one, two)| one != two);
            assert!(other == log, "C2: the logs of {name} and {first} differ, first at {differs:?}");
        }
        log
    }

    /// Waits until all running nodes have the same revision and state hash, and returns both.
    pub async fn converged(&mut self) -> (u64, String) {
        let running: Vec<usize> =
            (0..self.nodes.len()).filter(|&index| self.nodes[index].is_running()).collect();
        let nodes = &self.nodes;
        wait::until("all nodes have the same state", || async {
            let mut states = BTreeSet::new();
            for &index in &running {
                states.insert(nodes[index].state().await?);
            }
            ensure!(states.len() == 1, "{states:?}");
            states.pop_first().ok_or_else(|| anyhow!("no node is running"))
        })
        .await
    }
}

/// Configures the `count` nodes of a new cluster, with their data and logs in `folder`, without starting them.
#[must_use]
pub fn initial_members(count: usize, folder: &Path) -> Vec<Node> {
    let mut nodes: Vec<Node> = (1..=count).map(|n| Node::new(&format!("n{n}"), folder)).collect();
    if count > 1 {
        let member = |node: &Node| format!("{}={}", node.name, node.peer_address());
        let members = nodes.iter().map(member).collect::<Vec<_>>().join(",");
        for node in &mut nodes {
            node.add_args(&["--initial-cluster", &members]);
        }
    }
    nodes
}

/// Like [`Cluster::leader`], for nodes that the caller owns.
pub async fn leader_of(nodes: &mut [Node]) -> usize {
    let running: Vec<usize> = (0..nodes.len()).filter(|&index| nodes[index].is_running()).collect();
    let nodes = &*nodes;
    wait::within("all agree on a leader", START_TIMEOUT, || async {
        let mut leaders = BTreeSet::new();
        let mut found = None;
        for &index in &running {
            let status = nodes[index].status().await?;
            leaders.insert((status["leader"].to_string(), status["term"].as_u64()));
            if status["leader"] == status["member_id"] {
                found = Some(index);
            }
        }
        ensure!(leaders.len() == 1, "{leaders:?}");
        found.ok_or_else(|| anyhow!("the leader is not running: {leaders:?}"))
    })
    .await
}
