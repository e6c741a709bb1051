//! Receives the signals of a client command. They are blocked in all threads, and a dedicated thread waits for them.
//!
//! No signal handlers are installed. So a signal can still be given its default action, and signals that were ignored
//! at startup stay ignored: SIGHUP under `nohup`, and SIGINT and SIGQUIT after `&` in a script.

use std::time::{Duration, Instant};

use nix::sys::signal::SigSet;
use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGQUIT, SIGTSTP, SIGTTIN, SIGTTOU, SIGUSR1, SIGUSR2};

use super::children;
use super::signals::{TERMINATING, ignored, notify_listener, raise_default};

/// The signals that suspend a job: Ctrl-Z, and terminal access from the background.
const SUSPENDING: [Signal; 3] = [SIGTSTP, SIGTTIN, SIGTTOU];

/// For this long after a termination signal, a command that requests the terminal does not suspend the supervisor.
/// `kill %1` resumes a suspended job, and the signal must be forwarded before the job is suspended again.
const FORWARDING_WINDOW: Duration = Duration::from_secs(2);

/// Starts the signal thread. Call this before starting any other thread, because threads inherit the signal mask.
///
/// Set `job_control` if this process runs commands on a terminal and does not read from the terminal itself.
pub fn start(job_control: bool) -> std::io::Result<()> {
    let mut taken: SigSet = TERMINATING.into_iter().chain([SIGUSR1, SIGUSR2]).collect();
    if job_control {
        taken.extend(SUSPENDING);
    }
    let ignored = ignored();
    for signal in [SIGHUP, SIGINT, SIGQUIT].into_iter().filter(|signal| ignored.contains(*signal)) {
        taken.remove(signal);
    }

    taken.thread_block()?;
    // The parent may have left SIGCHLD blocked, in which case a command's exit would never be noticed.
    SigSet::from(Signal::SIGCHLD).thread_unblock()?;

    let take = move || {
        let mut awake_until = Instant::now();
        while let Ok(signal) = taken.wait() {
            if TERMINATING.contains(&signal) {
                awake_until = Instant::now() + FORWARDING_WINDOW;
            }
            if SUSPENDING.contains(&signal) {
                children::lock().suspend(signal, Instant::now() < awake_until);
            } else if !notify_listener(signal) {
                raise_default(signal);
            }
        }
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(take).map(drop)
}
