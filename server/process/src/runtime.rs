//! Sets up the Tokio runtime of a server.
//!
//! This is not in the command line's crate, which is built without optimization: a future's code is generated in the
//! crate that polls it.

use std::time::Duration;

use crate::{Config, RunError};

/// [`run`](crate::run) a server on a runtime of its own, until a signal stops it.
///
/// # Errors
/// See [`RunError`].
pub fn serve(config: Config) -> Result<(), RunError> {
    block_on(config.threads, crate::run(config, std::future::pending()))
}

/// Runs `server` on a new runtime with this many threads, or with the default number for 0.
pub(crate) fn block_on(
    threads: usize,
    server: impl Future<Output = Result<(), RunError>>,
) -> Result<(), RunError> {
    let runtime = runtime(threads).map_err(RunError::Threads)?;
    let ended = runtime.block_on(server);
    shut_down(runtime);
    ended
}

/// How long to wait for the runtime to shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum I/O events handled before tasks run. With Tokio's default of 1,024, all clients of a node move in lockstep:
/// it reads, then waits for the disk or its peers, then responds, so that half of the cluster idles while the other
/// half works. This value gives 18% more puts per second on one node.
const MAX_IO_EVENTS_PER_TICK: usize = 16;

/// Builds the runtime, by default with half of the cores, up to 8. A small machine gets one thread: no task then pays
/// for moving between threads, and the log and the checkpoint have their own threads anyway.
fn runtime(threads: usize) -> std::io::Result<tokio::runtime::Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let mut builder = match if threads > 0 { threads } else { (cores / 2).clamp(1, 8) } {
        1 => tokio::runtime::Builder::new_current_thread(),
        threads => {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(threads).thread_name("edge");
            builder
        }
    };
    builder.enable_all().max_io_events_per_tick(MAX_IO_EVENTS_PER_TICK).build()
}

/// Lets the log and checkpoint threads finish, but does not wait for a stalled disk. None of their remaining work has
/// been acknowledged to a client.
fn shut_down(runtime: tokio::runtime::Runtime) {
    let (done, closed) = std::sync::mpsc::channel();
    let close = move || {
        runtime.shutdown_background();
        let _ = done.send(());
    };
    if std::thread::Builder::new().name("close".to_owned()).spawn(close).is_ok() {
        let _ = closed.recv_timeout(SHUTDOWN_TIMEOUT);
    }
}
