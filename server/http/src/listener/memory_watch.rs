//! Measures the process, so that clients can use the memory that is spare, and give it back when the data needs it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_app::request::client_memory::Purpose;
use coracle_host::log_throttle::LogReminder;
use coracle_host::memory;
use tokio_util::task::TaskTracker;

use crate::listener::activity::ConnectionMonitor;
use crate::state::HttpState;

const INTERVAL: Duration = Duration::from_millis(100);
/// The kernel's structures for an idle socket, which a cgroup counts too.
const SOCKET_BYTES: usize = 4 * 1024;
const SHEDDING: &str = "closing client connections, because their memory is needed; add memory or nodes";

/// Runs forever. Where the process cannot be measured, clients have only their shares.
pub async fn run(state: HttpState, monitor: Arc<ConnectionMonitor>, connections: TaskTracker) {
    let warning = LogReminder::default();
    loop {
        let open = connections.len();
        let process_bytes = memory::anonymous().and_then(|bytes| usize::try_from(bytes).ok());
        let excess = process_bytes.map_or(0, |bytes| state.memory.record_size(bytes + open * SOCKET_BYTES));

        let used = state.memory.used(Purpose::Connections);
        let is_short = !state.memory.has_room(Purpose::Connections, used / 3);
        monitor.is_short_of_memory.store(is_short, Ordering::Relaxed);

        let wanted = excess.saturating_mul(open).div_ceil(used.max(1));
        let count = monitor.close_newest(wanted);
        if count > 0 {
            state.metrics.connections_shed.inc_by(count as u64);
            if warning.is_due(SHEDDING) {
                tracing::warn!(count, open, "{SHEDDING}");
            }
        }

        tokio::time::sleep(INTERVAL).await;
    }
}
