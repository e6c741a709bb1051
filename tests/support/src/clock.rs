//! A stepped clock for tests that run clients and servers in one process, over real sockets.
//!
//! Tokio's time advances by one small step at most per round of the runtime, and never catches up. A process that is
//! paused or starved for a second therefore loses one step, and no timeout or TTL expires because of it. Tokio's own
//! paused clock does not suit these tests, because it skips to the next timer while a socket or a disk is busy.
//!
//! Only `tokio::time` on the test's runtime is affected. The wall clock, a node's log time and its disk threads follow
//! real time.

use std::cell::RefCell;
use std::sync::{Arc, Weak};
use std::time::Duration;

const STEP: Duration = Duration::from_millis(2);

thread_local! {
    /// Alive for as long as this thread's runtime has a stepped clock.
    static RUNNING: RefCell<Weak<()>> = const { RefCell::new(Weak::new()) };
}

/// Switches the current runtime to the stepped clock, unless it already uses it.
///
/// The clock runs at most `speed` times as fast as real time. Use 1 if the test waits for a disk or another thread.
///
/// # Panics
/// If the runtime is multi-threaded.
pub fn start(speed: u32) {
    if RUNNING.with_borrow(Weak::strong_count) > 0 {
        return;
    }
    let running = Arc::new(());
    RUNNING.set(Arc::downgrade(&running));
    tokio::time::pause();
    let (sender, mut ticks) = tokio::sync::mpsc::channel(1);
    // Tokio does not skip to the next timer while a blocking task runs.
    tokio::task::spawn_blocking(move || {
        while sender.blocking_send(()).is_ok() {
            std::thread::sleep(STEP / speed);
        }
    });
    tokio::spawn(async move {
        while ticks.recv().await.is_some() {
            tokio::time::advance(STEP).await;
        }
        drop(running);
    });
}
