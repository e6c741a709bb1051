//! The threads and the allocator that a server runs on.
//!
//! They are not in the crate of the command line, which is not optimised: the code of a future is generated where it is polled.

use std::time::Duration;

use crate::{Config, RunError};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// [`run`](crate::run) a server on a runtime of its own, until a signal stops it.
///
/// # Errors
/// See [`RunError`].
pub fn serve(config: Config) -> Result<(), RunError> {
    let runtime = runtime(config.threads).map_err(RunError::Threads)?;
    let ended = runtime.block_on(crate::run(config, std::future::pending()));
    close(runtime);
    ended
}

/// Time for what has a thread of its own to end it.
const CLOSING: Duration = Duration::from_millis(500);

/// Sockets that are read before what came is worked on. With the 1 024 of tokio all clients of a node are in step: it
/// reads, then waits for the disk or its peers, then answers, and one half of a cluster stands still while the other works.
/// Puts on one node: 18 % more a second.
const EVENTS: usize = 16;

/// One thread serves small machines best: nothing is handed between threads, and log and checkpoint have their own
/// anyway (docs/reference/performance.md). With many cores, half of them.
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
    builder.enable_all().max_io_events_per_tick(EVENTS).build()
}

/// Let the threads of log and checkpoint finish, but a disk that does not answer keeps nobody: what they still have to do
/// was promised to no one.
fn close(runtime: tokio::runtime::Runtime) {
    let (done, closed) = std::sync::mpsc::channel();
    let close = move || {
        runtime.shutdown_background();
        let _ = done.send(());
    };
    if std::thread::Builder::new().name("close".to_owned()).spawn(close).is_ok() {
        let _ = closed.recv_timeout(CLOSING);
    }
}
