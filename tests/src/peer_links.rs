//! Puts forwarders between a cluster's nodes, so that tests can partition them while clients still reach every node.

use crate::cluster::Cluster;
use crate::forwarder::Forwarder;

/// Byte range of the sender's member ID in a peer handshake.
const SENDER: std::ops::Range<usize> = 39..47;

/// One forwarder in front of each node's peer port.
pub struct PeerLinks(Vec<Forwarder>);

impl PeerLinks {
    /// Sets up the forwarders for a cluster that is not started yet. This replaces the nodes' extra arguments.
    pub async fn install(cluster: &mut Cluster) -> Self {
        let mut cables = Vec::new();
        let mut initial_members = Vec::new();
        for node in &cluster.nodes {
            let cable = Forwarder::to(node.peer_address()).await;
            initial_members.push(format!("{}={}", node.name, cable.address));
            cables.push(cable);
        }
        for (node, cable) in cluster.nodes.iter_mut().zip(&cables) {
            node.clear_arguments();
            node.add_args(&[
                "--initial-cluster",
                &initial_members.join(","),
                "--advertise-peer",
                &cable.address,
            ]);
        }
        Self(cables)
    }

    /// Returns the address at which a node's peers reach it.
    #[must_use]
    pub fn address(&self, node: usize) -> &str {
        &self.0[node].address
    }

    /// Drops all peer traffic to and from `node`, whose member ID is `member`. This replaces earlier partitions.
    pub fn isolate(&self, node: usize, member: u64) {
        for other in 0..self.0.len() {
            self.cut(member, other);
        }
        self.0[node].drop_traffic(|_| true);
    }

    /// Drops the traffic on connections from `member` to `node`, and restores all other connections to `node`.
    pub fn cut(&self, member: u64, node: usize) {
        self.0[node].drop_traffic(move |first| first.get(SENDER) == Some(&member.to_le_bytes()));
    }

    pub fn heal(&self) {
        self.0.iter().for_each(|cable| cable.drop_traffic(|_| false));
    }
}
