//! Logs a warning when the quota needs more memory than this node has. The process would be killed long before the quota
//! rejects a write.

use std::time::Duration;

use coracle_app::App;
use coracle_app::cluster::health;
use coracle_raft::Node;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Warns once for each quota that does not fit, forever.
pub async fn run(app: App, node: Node) {
    // A new member knows its cluster's quota only when it has caught up.
    while node.read_barrier(app.deadline()).await.is_err() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }

    let mut reported = None;
    loop {
        let shortage = health::memory_shortage(&app);
        if let Some(shortage) = shortage.as_ref().filter(|_| shortage != reported) {
            tracing::warn!(
                shortage,
                "the quota may need more memory than this node has: add memory, or lower the quota with `coracle cluster set --quota` or with --quota on all nodes"
            );
        }
        reported = shortage;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
