//! A cluster of three `coracle serve` processes on loopback, which the harness of the real-process tests runs.

use std::path::Path;

use anyhow::Result;
use coracle_client::Coracle;
use coracle_tests::cluster::{initial_members, leader_of};
use coracle_tests::node::Node;

/// A three-node cluster. Its processes are killed when it is dropped.
pub struct Cluster {
    pub nodes: Vec<Node>,
}

impl Cluster {
    /// Starts three nodes with their data and logs in `folder`, and waits until all are ready.
    ///
    /// # Errors
    /// Fails if the `coracle` binary is not found.
    ///
    /// # Panics
    /// If a node is not ready within 30 s. The end of its log is printed.
    pub async fn start(folder: &Path, flags: &[&str]) -> Result<Self> {
        Self::start_each(folder, |_| flags.iter().map(ToString::to_string).collect()).await
    }

    /// Like [`Self::start`], with flags that depend on the index of the node.
    ///
    /// # Errors
    /// As for [`Self::start`].
    pub async fn start_each(folder: &Path, flags: impl Fn(usize) -> Vec<String>) -> Result<Self> {
        let mut nodes = initial_members(3, folder);
        for (index, node) in nodes.iter_mut().enumerate() {
            node.program = Some(crate::coracle_binary()?);
            node.add_args(&flags(index));
            node.start();
        }
        for node in &mut nodes {
            node.ready().await;
        }
        Ok(Self { nodes })
    }

    /// Base URLs of all nodes, separated by commas, as `CORACLE_URL` takes them.
    #[must_use]
    pub fn urls(&self) -> String {
        self.nodes.iter().map(Node::url).collect::<Vec<_>>().join(",")
    }

    /// # Errors
    /// Fails if no node responds.
    pub async fn client(&self) -> Result<Coracle> {
        Ok(Coracle::connect([self.urls()]).await?)
    }

    /// Waits until the running nodes agree on a leader, and returns it.
    pub async fn leader(&mut self) -> &mut Node {
        let index = leader_of(&mut self.nodes).await;
        &mut self.nodes[index]
    }
}
