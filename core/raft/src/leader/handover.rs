//! Transfers leadership away from a leader whose disk is full, because that leader would block all writes. It stays
//! if no other voter has space.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::state::inner::NodeInner;

const TICK: Duration = Duration::from_millis(500);
/// The minimum time between two transfers, because one that fails interrupts writes.
const COOLDOWN: Duration = Duration::from_secs(10);
/// A node notices within this time that its full disk has space again.
const RECHECK: Duration = Duration::from_secs(2);

pub async fn run(node: Arc<NodeInner>) {
    let mut were_all_full = false;
    loop {
        tokio::time::sleep(TICK).await;
        if node.shared.stopping() {
            return;
        }
        if !node.is_full() || !node.is_leader() {
            were_all_full = false;
            continue;
        }

        let candidates = node.members_with_space().await;
        let has_space_returned = were_all_full && !candidates.is_empty();
        were_all_full = candidates.is_empty();
        if has_space_returned {
            // Disks that fill together are often freed together, and this node's measurement may be the older one.
            tokio::time::sleep(RECHECK).await;
            continue;
        }

        match node
            .hand_over_to(|id| candidates.contains(&id), Instant::now() + node.timing.handover_timeout())
            .await
        {
            Ok(true) => tracing::warn!("the disk is full; transferred leadership to another member"),
            Ok(false) => continue,
            Err(error) => tracing::warn!(?error, "the disk is full, and leadership could not be handed over"),
        }
        tokio::time::sleep(node.timing.scale(COOLDOWN)).await;
    }
}
