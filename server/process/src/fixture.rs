//! Runs a node as a test fixture, which reports when it is ready and ends with its parent process.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use coracle_raft::node::Node;
use coracle_store::{FeatureLevel, Store};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::lifecycle::{Server, run_with};
use crate::systemd::Systemd;
use crate::{Config, RunError, runtime};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a new single-node cluster until a signal stops it or standard input ends. Calls `ready` with the client address
/// once the node serves requests.
///
/// # Errors
/// See [`RunError`].
pub fn serve_fixture(config: Config, ready: fn(SocketAddr)) -> Result<(), RunError> {
    let (open, closed) = oneshot::channel::<()>();
    let read_input = move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(open);
    };
    std::thread::Builder::new().name("stdin".to_owned()).spawn(read_input).map_err(RunError::Threads)?;
    let started = move |server: &Server| {
        let node = server.node().clone();
        let address = server.address();
        tokio::spawn(async move {
            wait_until_ready(&node).await;
            ready(address);
        });
    };
    // A service manager that runs the tests must not take this node's notifications for theirs.
    runtime::block_on(
        config.threads,
        run_with(config, |_| Systemd::absent(), async { _ = closed.await }, started),
    )
}

/// Waits until the node leads at the newest feature level, so that a test's first request can use every feature.
async fn wait_until_ready(node: &Node) {
    while node.read_barrier(Instant::now() + READ_TIMEOUT).await.is_err()
        || node.read(Store::level) != FeatureLevel::NEWEST
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
