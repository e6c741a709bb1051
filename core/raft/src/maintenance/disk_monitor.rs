//! Monitors whether the disk has space for the next checkpoint. The space needed grows with the log, and the state must
//! not grow beyond what can be checkpointed. This task runs on every node.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::runtime;
use crate::state::inner::NodeInner;
use crate::storage::checkpoint::CheckpointSize;

const TICK: Duration = Duration::from_millis(100);

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut seen = None;

    loop {
        tick.tick().await;
        if node.shared.stopping() {
            return;
        }

        let log = node.wal.log_bytes_after(node.shared.checkpointed.load(Ordering::Acquire));
        // On an idle node nothing changes, unless other programs use the disk.
        if seen == Some(log) && !node.disk.is_low_on_space() {
            continue;
        }

        let extent = CheckpointSize { log, state: node.shared.read().bytes() };
        let disk = node.disk.clone();
        let _ = runtime::spawn_blocking(move || disk.measure_space(extent)).await;
        seen = Some(log);
    }
}
