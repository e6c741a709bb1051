//! Makes background threads pause frequently, so that they do not delay requests.
//!
//! They keep their nice value. A thread cannot lower it again, and would starve on a busy machine just when a backup, a
//! shutdown or a joining member waits for its work.

use std::cell::Cell;
use std::io;
use std::thread;
use std::time::{Duration, Instant};

use super::simulated;

/// A background thread runs for this long and then pauses for as long. A thread that wakes up must wait until the
/// running thread's scheduler slice ends, whatever its nice value, and a request passes through a dozen such threads
/// across all nodes.
const TIME_SLICE: Duration = Duration::from_micros(200);
/// The time slice in [`with_short_pauses`]. Each pause costs the CPU time of a context switch.
const LONG_TIME_SLICE: Duration = Duration::from_millis(1);
/// The pause after [`shorten_pauses`]. A thread that waits for the core still gets it after at most one time slice.
const SHORT_PAUSE: Duration = Duration::from_micros(10);

thread_local! {
    static SLICE: Cell<Duration> = const { Cell::new(TIME_SLICE) };
    static PAUSE: Cell<Duration> = const { Cell::new(TIME_SLICE) };
    /// When this thread last resumed, if it is a background thread.
    static RUNNING_SINCE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Makes the calling thread yield to those on the request path: the log thread and the async runtime. This lasts
/// until the thread ends, so never call it on a shared thread.
pub fn lower_priority() {
    if simulated().is_some() {
        return;
    }
    RUNNING_SINCE.set(Some(Instant::now()));
}

/// Makes the calling thread pause only briefly, so that it gets most of an idle core instead of less than half. Use
/// it for background work that a client is waiting for.
pub fn shorten_pauses() {
    PAUSE.set(SHORT_PAUSE);
}

/// Runs `work` on the calling thread, which pauses briefly and only until `work` returns.
pub fn with_short_pauses<T>(work: impl FnOnce() -> T) -> T {
    lower_priority();
    shorten_pauses();
    SLICE.set(LONG_TIME_SLICE);
    let result = work();
    RUNNING_SINCE.set(None);
    result
}

/// Pauses a background thread if its time slice is over. Call it frequently during long-running work.
pub fn pause_if_due() {
    if RUNNING_SINCE.get().is_some_and(|since| since.elapsed() >= SLICE.get()) {
        thread::sleep(PAUSE.get());
        RUNNING_SINCE.set(Some(Instant::now()));
    }
}

/// Runs `work` on a new low-priority thread, and blocks until it is done.
///
/// # Errors
/// If the thread cannot be spawned, or `work` panics.
pub fn in_background<T: Send>(name: &str, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    if simulated().is_some() {
        return Ok(work());
    }
    thread::scope(|scope| {
        let thread = thread::Builder::new().name(name.to_owned()).spawn_scoped(scope, || {
            lower_priority();
            work()
        })?;
        thread.join().map_err(|_| io::Error::other(format!("thread panicked name={name}")))
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_background_thread_keeps_its_share_of_a_busy_machine() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        assert_eq!(in_background("test", nice).unwrap(), nice());
    }

    #[test]
    fn only_background_thread_pauses_after_its_time_slice() {
        let rested = || {
            let before = RUNNING_SINCE.get();
            pause_if_due();
            RUNNING_SINCE.get() != before
        };
        assert!(!rested(), "this is not a background thread");
        let (at_once, later) = in_background("test", || {
            RUNNING_SINCE.set(Some(Instant::now() + Duration::from_mins(1)));
            let at_once = rested();
            RUNNING_SINCE.set(Instant::now().checked_sub(TIME_SLICE));
            (at_once, rested())
        })
        .unwrap();
        assert!(!at_once);
        assert!(later);
    }
}
