//! Runs a cluster in the test's process, for unit tests that need the inside of a running node.

use std::net::SocketAddr;
use std::sync::Arc;

use coracle_store::program::NoProgram;
use coracle_test_support::{clock, ports, wait};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::state::inner::NodeInner;
use crate::types::Member;
use crate::{Node, Options, StartMode};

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
            wait::until("the node serves reads", async || {
                node.read_barrier(Instant::now() + wait::TIMEOUT).await
            })
            .await;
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
