//! Shares and stores the IP addresses at which members were seen, so that they find each other while DNS is out of date.
//!
//! In a rolling restart on Kubernetes, a node starts while DNS still has the old addresses of the members that were
//! restarted before it, and they have its own old address. Neither side could make the first contact without these hints.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::runtime::{self, files};
use crate::state::inner::NodeInner;
use crate::storage::data_dir::{ADDRESSES, write_atomically};
use crate::types::NodeId;

/// The next member may be stopped soon after the previous one is ready.
const SAVE_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

impl NodeInner {
    /// Returns the hints to gossip: where this node listens, and where it is connected to other members.
    pub fn current_hints(&self) -> Vec<(NodeId, String)> {
        let own = self.peer_address().map(|it| (self.id, it.ip())).filter(|(_, ip)| !ip.is_unspecified());
        let others =
            self.peers.hints().into_iter().filter(|(id, _)| self.peers.connected_address(*id).is_some());
        others.chain(own).map(|(id, ip)| (id, ip.to_string())).collect()
    }

    /// Uses the hints for the members that this node is not connected to.
    pub fn add_hints(&self, hints: impl IntoIterator<Item = (NodeId, String)>) {
        for (id, ip) in hints {
            if let Ok(ip) = ip.parse()
                && self.peers.connected_address(id).is_none()
            {
                self.peers.add_hint(id, ip);
            }
        }
    }

    /// Uses the hints of the previous run. Without a readable file, the node relies on DNS and on gossip.
    pub fn load_hints(&self, data: &Path) {
        let text = files::read_text(&*files::current(), &data.join(ADDRESSES)).unwrap_or_default();
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        self.add_hints(lines.filter_map(|(id, ip)| Some((id.parse().ok()?, ip.to_owned()))));
    }
}

/// Writes the hints to the data directory whenever they change, until the node stops.
pub async fn save(node: Arc<NodeInner>, data: PathBuf) {
    let mut saved = Vec::new();
    while !node.shared.stopping() {
        let hints = node.peers.hints();
        let mut pause = SAVE_INTERVAL;
        if hints != saved {
            let lines: Vec<_> = hints.iter().map(|(id, ip)| format!("{id} {ip}\n")).collect();
            let data = data.clone();
            match runtime::run_blocking(move || write_atomically(&data, ADDRESSES, lines.concat().as_bytes()))
                .await
            {
                Ok(()) => saved = hints,
                Err(error) => {
                    tracing::warn!(%error, "cannot save the IP addresses of the other members; retrying");
                    pause = RETRY_INTERVAL;
                }
            }
        }

        tokio::time::sleep(pause).await;
    }
}
