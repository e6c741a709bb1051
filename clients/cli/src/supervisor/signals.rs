//! The signals of a client command: blocked in all threads, and taken by one that does nothing else.
//!
//! There are no handlers. So a signal can still be given its usual effect, and signals that were ignored at startup
//! stay ignored: SIGHUP under `nohup`, SIGINT and SIGQUIT after `&` in a script.

use std::future::Future;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{
    self, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGUSR1, SIGUSR2,
};
use nix::sys::signal::{SigSet, raise};
use tokio::sync::mpsc;

use super::children;
use crate::exit::{Failure, INTERRUPTED};

/// They ask a program to end.
pub const ENDING: [Signal; 4] = [SIGINT, SIGTERM, SIGHUP, SIGQUIT];
/// They suspend a job: Ctrl-Z, and using the terminal from the background.
pub(super) const SUSPENDING: [Signal; 3] = [SIGTSTP, SIGTTIN, SIGTTOU];

/// For so long after an ending signal, a command that wants the terminal does not suspend us. `kill %1` continues a
/// suspended job, and the signal must be passed on before the job is suspended again.
const PASSING_ON: Duration = Duration::from_secs(2);

/// The way to the newest [`Signals`].
static LISTENER: Mutex<Option<mpsc::UnboundedSender<Signal>>> = Mutex::new(None);

/// Start the thread. Call this before there is any other: threads inherit what is blocked.
///
/// `job_control` is for who runs commands at a terminal, and does not read from it itself.
pub fn start(job_control: bool) -> std::io::Result<()> {
    let mut taken: SigSet = ENDING.into_iter().chain([SIGUSR1, SIGUSR2]).collect();
    if job_control {
        taken.extend(SUSPENDING);
    }
    let ignored = ignored();
    for signal in [SIGHUP, SIGINT, SIGQUIT].into_iter().filter(|signal| ignored.contains(*signal)) {
        taken.remove(signal);
    }
    taken.thread_block()?;
    // Our parent may have left it blocked, and we would never hear that a command has ended.
    SigSet::from(Signal::SIGCHLD).thread_unblock()?;
    let take = move || {
        let mut awake_until = Instant::now();
        while let Ok(signal) = taken.wait() {
            if ENDING.contains(&signal) {
                awake_until = Instant::now() + PASSING_ON;
            }
            if SUSPENDING.contains(&signal) {
                children::all().suspend(signal, Instant::now() < awake_until);
            } else if !tell_listener(signal) {
                obey(signal);
            }
        }
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(take).map(drop)
}

fn tell_listener(signal: Signal) -> bool {
    let listener = LISTENER.lock().unwrap_or_else(PoisonError::into_inner);
    listener.as_ref().is_some_and(|listener| listener.send(signal).is_ok())
}

/// Let a signal do what it does to any program. Returns if it is ignored, or when we are continued.
pub(super) fn obey(signal: Signal) {
    // The kernel spares the first process of a container.
    if std::process::id() == 1 && ENDING.contains(&signal) {
        std::process::exit(128 + signal as i32);
    }
    let only = SigSet::from(signal);
    let _ = raise(signal);
    let _ = only.thread_unblock();
    let _ = only.thread_block();
}

/// What this process ignores. Only Linux tells, and only Linux hands such a signal to who waits for it.
pub(super) fn ignored() -> SigSet {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    Signal::iterator().filter(|signal| mask >> (*signal as i32 - 1) & 1 == 1).collect()
}

/// While this exists, [`ENDING`] signals, SIGUSR1 and SIGUSR2 come here and do not end the process.
pub struct Signals {
    received: tokio::sync::Mutex<mpsc::UnboundedReceiver<Signal>>,
}

impl Signals {
    pub fn listen() -> Self {
        let (sender, received) = mpsc::unbounded_channel();
        *LISTENER.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        Self { received: received.into() }
    }

    pub async fn next(&self) -> Signal {
        match self.received.lock().await.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
        }
    }

    /// Wait until somebody wants us to stop.
    pub async fn stop(&self) {
        while !ENDING.contains(&self.next().await) {}
    }

    /// Wait for a call, unless somebody wants us to stop first.
    pub async fn unless_stopped<T>(
        &self,
        call: impl Future<Output = Result<T, coracle_client::Error>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            answer = call => Ok(answer?),
            () = self.stop() => Err(Failure::Exit(INTERRUPTED)),
        }
    }

    /// Stop listening, and obey what has come and was not looked at.
    pub(super) fn close(self) {
        let mut received = self.received.into_inner();
        received.close();
        while let Ok(signal) = received.try_recv() {
            obey(signal);
        }
    }
}
