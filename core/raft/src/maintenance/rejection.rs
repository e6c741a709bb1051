//! Takes a node out of its cluster when its data directory is rejected, and stops it once that is durable.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::runtime;
use crate::state::inner::NodeInner;
use crate::storage::data_dir::{REJECTED, write_marker};
use crate::transport::KeyedLogThrottle;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub async fn run(node: Arc<NodeInner>, data: PathBuf) {
    let rejection = node.shared.rejected().await;
    node.disconnect();
    record_stop(&data, REJECTED, &rejection.text()).await;
    node.shared.fail_as_rejected(rejection, &data);
}

/// Writes the file that keeps a node stopped, and retries until that succeeds. If the node exited without it, a supervisor's
/// restart would undo the stop.
pub async fn record_stop(data: &Path, file: &'static str, text: &str) {
    let logged = KeyedLogThrottle::default();
    loop {
        let write = {
            let data = data.to_owned();
            let text = text.to_owned();
            move || write_marker(&data, file, &text)
        };
        match runtime::spawn_blocking(write).await.map_err(io::Error::other).flatten() {
            Ok(()) => return,
            Err(error) if logged.should_log(()) => tracing::error!(
                %error,
                cause = text,
                "this node must stay stopped, and cannot record that in its data directory; retrying. Do not restart it"
            ),
            Err(_) => {}
        }

        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
