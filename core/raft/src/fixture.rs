//! Runs a cluster in the test's process, for unit tests that need the inside of a running node.

#[path = "../../../tests/src/clock.rs"]
mod clock;
#[path = "../../../tests/src/ports.rs"]
mod ports;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use coracle_store::program::NoProgram;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::state::inner::NodeInner;
use crate::types::Member;
use crate::{Node, Options, StartMode};

const TIMEOUT: Duration = Duration::from_mins(1);

/// Running nodes on the stepped clock.
pub struct Cluster {
    /// The node that led when the cluster had started comes first.
    pub nodes: Vec<Arc<NodeInner>>,
    _data: TempDir,
}

impl Cluster {
    /// Starts `count` nodes, and waits until each has applied the leader's log.
    pub async fn start(count: usize) -> Self {
        clock::start(1);
        let data = TempDir::new().unwrap();
        let member = |n| Member::new(format!("n{n}"), reserve_address().to_string(), "");
        let members: Vec<_> = (1..=count).map(member).collect();
        let mut nodes = Vec::new();
        for member in &members {
            let start = StartMode::Bootstrap { members: members.clone(), token: "test".into() };
            let listen = member.peer.parse().unwrap();
            let options = Options::new(data.path().join(&member.name), member.clone(), listen, start);
            let options = Options { segment_bytes: Some(1 << 20), ..options };
            nodes.push(Node::start(options, || Box::new(NoProgram)).await.unwrap().0);
        }
        for node in &nodes {
            let deadline = Instant::now() + TIMEOUT;
            while let Err(error) = node.read_barrier(deadline).await {
                assert!(Instant::now() < deadline, "{error}");
                sleep(Duration::from_millis(10)).await;
            }
        }
        nodes.sort_by_key(|node| !node.is_leader());
        Self { nodes, _data: data }
    }

    pub async fn stop(self) {
        for node in self.nodes.iter().rev() {
            // Otherwise the leader would try to hand over to a node that has stopped.
            node.shared.fail("the test has ended");
            node.shutdown().await;
        }
    }
}

/// Returns a loopback address that no other test uses.
pub fn reserve_address() -> SocketAddr {
    ([127, 0, 0, 1], ports::reserve()).into()
}

pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        sleep(Duration::from_millis(10)).await;
    }
}
