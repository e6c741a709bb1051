//! The epoch of a restored cluster: its first leader begins it, before anything is served
//! (`docs/internals/design/membership.md`).
//!
//! The epoch is the next second by a majority of the wall clocks, and is proposed only once that second has started. So
//! a cluster that starts later gets a greater one, even from the same backup and the same command line.

use std::time::Duration;

use coracle_store::{Action, Command, Epoch, Principal};
use tokio::time::{sleep, timeout};

use super::clocks;
use crate::state::inner::NodeInner;
use crate::transport::KeyedLogThrottle;
use crate::types::Payload;

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Called when this node has been elected. Returns `false` if it lost leadership before the epoch began, in which
/// case it must not serve as the leader.
pub async fn on_elected(node: &NodeInner) -> bool {
    let pending = || node.shared.read().store.pending_epoch();
    let warnings = KeyedLogThrottle::default();
    while let Some(earliest) = pending() {
        if !node.raft.is_leader() || node.shared.stopping() {
            return false;
        }

        let Some(now) = clocks::wall_of_majority(node).await else {
            sleep(RETRY_INTERVAL).await;
            continue;
        };
        let epoch = Epoch(now.0 / 1000 + 1);
        sleep(Duration::from_millis(1000 - now.0 % 1000)).await;

        if epoch < earliest {
            if warnings.should_log(()) {
                tracing::warn!(
                    behind_seconds = earliest.0 - epoch.0,
                    "the restored cluster waits to serve, because its clocks are behind the time of the restore or the restored revisions; check the clocks"
                );
            }
        } else if pending().is_some() {
            let principal = Principal("cluster".into());
            let idempotency = None;
            let guards = Vec::new();
            let command = Command { principal, idempotency, guards, action: Action::BeginEpoch(epoch) };

            // Log time stays that of the backup, so that the result is the one that the restore command has reported.
            let payload = Payload { time: node.shared.read().store.now(), command: command.encode().into() };
            if let Ok(Ok(_)) =
                timeout(node.timing.scale(COMMIT_TIMEOUT), node.raft.client_write(payload)).await
            {
                let epoch = node.shared.read().store.epoch().0;
                tracing::info!(epoch, "the restored cluster has begun its epoch");
            }
        }
    }

    true
}
