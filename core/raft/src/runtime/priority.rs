//! Lowers the priority of background threads, so that they do not delay requests.

use std::cell::Cell;
use std::io;
use std::thread;
use std::time::{Duration, Instant};

use super::simulated;

/// With this nice increment, a thread gets a tenth of a contended core, and all of an idle one.
#[cfg(target_os = "linux")]
const NICE_INCREMENT: i32 = 10;
/// A background thread runs for this long and then pauses for as long. A thread that wakes up must wait until the
/// running thread's scheduler slice ends, whatever its nice value, and a request passes through a dozen such threads
/// across all nodes.
const TIME_SLICE: Duration = Duration::from_micros(200);
/// The pause after [`shorten_pauses`]. A thread that waits for the core still gets it after at most one time slice.
const SHORT_PAUSE: Duration = Duration::from_micros(10);

thread_local! {
    static PAUSE: Cell<Duration> = const { Cell::new(TIME_SLICE) };
    /// When this thread last resumed, if it is a background thread.
    static RUNNING_SINCE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Makes the calling thread yield to those on the request path: the log thread and the async runtime. Undoing this
/// needs privileges, so never call it on a shared thread.
pub fn lower_priority() {
    if simulated().is_some() {
        return;
    }
    // On Linux the priority is per thread, and `None` means the calling one. A failure is harmless.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::getpriority_process(None)
        .and_then(|nice| rustix::process::setpriority_process(None, nice + NICE_INCREMENT));
    RUNNING_SINCE.set(Some(Instant::now()));
}

/// Makes the calling thread pause only briefly, so that it gets most of an idle core instead of less than half. Use
/// it for background work that a client is waiting for.
pub fn shorten_pauses() {
    PAUSE.set(SHORT_PAUSE);
}

/// Pauses a background thread if its time slice is over. Call it frequently during long-running work.
pub fn pause_if_due() {
    if RUNNING_SINCE.get().is_some_and(|since| since.elapsed() >= TIME_SLICE) {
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
    fn only_the_background_thread_is_niced() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let before = nice();
        let inside = in_background("test", nice).unwrap();
        // 19 is the highest nice value.
        assert_eq!((inside, nice()), ((before + NICE_INCREMENT).min(19), before));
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
        assert!(!at_once && later);
    }
}
