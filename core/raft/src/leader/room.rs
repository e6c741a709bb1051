//! Monitors whether the disk has space for the next checkpoint. The space needed grows with the log, and the state must
//! not grow beyond what can be checkpointed. This task runs on every node.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::checkpoint::Extent;
use crate::inner::Inner;
use crate::world;

const TICK: Duration = Duration::from_millis(100);

pub async fn run(node: Arc<Inner>) {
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
        if seen == Some(log) && !node.disk.is_tight() {
            continue;
        }
        let extent = Extent { log, whole: node.shared.read().bytes() };
        let disk = node.disk.clone();
        let _ = world::spawn_blocking(move || disk.measure(extent)).await;
        seen = Some(log);
    }
}
