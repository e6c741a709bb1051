//! Forwarders between the nodes of a cluster, so that they can be cut off from each other while callers reach them all.

use crate::cluster::Cluster;
use crate::forwarder::Forwarder;

/// Where the greeting of a peer has the id of its sender.
const SENDER: std::ops::Range<usize> = 39..47;

/// One before the peer port of each node.
pub struct Cables(Vec<Forwarder>);

impl Cables {
    /// For a cluster that is prepared. Its nodes lose the arguments that they had.
    pub async fn lay(cluster: &mut Cluster) -> Self {
        let (mut cables, mut founders) = (Vec::new(), Vec::new());
        for node in &cluster.nodes {
            let cable = Forwarder::to(node.peer_address()).await;
            founders.push(format!("{}={}", node.name, cable.address));
            cables.push(cable);
        }
        for (node, cable) in cluster.nodes.iter_mut().zip(&cables) {
            node.clear_arguments();
            node.add(&["--initial-cluster", &founders.join(","), "--advertise-peer", &cable.address]);
        }
        Self(cables)
    }

    /// Where its peers reach a node.
    #[must_use]
    pub fn address(&self, node: usize) -> &str {
        &self.0[node].address
    }

    /// Nothing passes to or from this node, which is this member. Earlier cuts end.
    pub fn cut_off(&self, node: usize, member: u64) {
        for other in 0..self.0.len() {
            self.cut(member, other);
        }
        self.0[node].unplug(|_| true);
    }

    /// Of the connections that are made to this node, only those of this member pass nothing.
    pub fn cut(&self, member: u64, node: usize) {
        self.0[node].unplug(move |first| first.get(SENDER) == Some(&member.to_le_bytes()));
    }

    pub fn mend(&self) {
        self.0.iter().for_each(|cable| cable.unplug(|_| false));
    }
}
