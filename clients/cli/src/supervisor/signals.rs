//! Lets a command wait for the signals that the signal thread receives, or give them their default action.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use nix::sys::signal::{SigSet, raise};
use tokio::sync::mpsc;

use crate::support::exit::{Failure, INTERRUPTED};

/// The signals that ask a program to terminate.
pub const TERMINATING: [Signal; 4] = [SIGINT, SIGTERM, SIGHUP, SIGQUIT];

/// The channel to the most recently created [`Signals`].
static LISTENER: Mutex<Option<mpsc::UnboundedSender<Signal>>> = Mutex::new(None);

/// Passes a signal to the current [`Signals`]. Returns `false` if there is none.
pub(super) fn notify_listener(signal: Signal) -> bool {
    let listener = LISTENER.lock().unwrap_or_else(PoisonError::into_inner);
    listener.as_ref().is_some_and(|listener| listener.send(signal).is_ok())
}

/// Performs a signal's default action. Returns if the signal is ignored, or when the process is resumed.
pub(super) fn raise_default(signal: Signal) {
    // The kernel does not apply default actions to the first process of a container.
    if std::process::id() == 1 && TERMINATING.contains(&signal) {
        std::process::exit(128 + signal as i32);
    }
    let only = SigSet::from(signal);
    let _ = raise(signal);
    let _ = only.thread_unblock();
    let _ = only.thread_block();
}

/// Ends this process with a signal that it had deferred. Unlike an exit code, that also ends a calling shell script.
/// Returns the equivalent exit code if the signal is ignored.
pub fn die_of(signal: Signal) -> Failure {
    raise_default(signal);
    Failure::Exit(128 + signal as u8)
}

/// Returns the signals that this process ignores. This works only on Linux, which is also the only system that
/// delivers ignored signals to `sigwait`.
pub(super) fn ignored() -> SigSet {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    Signal::iterator().filter(|signal| mask >> (*signal as i32 - 1) & 1 == 1).collect()
}

/// While this exists, it receives [`TERMINATING`] signals, SIGUSR1 and SIGUSR2, and they do not end the process.
pub struct Signals {
    received: tokio::sync::Mutex<mpsc::UnboundedReceiver<Signal>>,
    was_stopped: AtomicBool,
}

impl Signals {
    pub fn listen() -> Self {
        let (sender, received) = mpsc::unbounded_channel();
        *LISTENER.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        Self { received: received.into(), was_stopped: false.into() }
    }

    pub async fn next(&self) -> Signal {
        match self.received.lock().await.recv().await {
            Some(signal) => {
                self.was_stopped
                    .fetch_or(signal != SIGHUP && TERMINATING.contains(&signal), Ordering::Relaxed);
                signal
            }
            None => std::future::pending().await,
        }
    }

    /// Whether [`Self::next`] has returned a termination signal other than SIGHUP, on which many commands only reload.
    pub fn was_stopped(&self) -> bool {
        self.was_stopped.load(Ordering::Relaxed)
    }

    /// Waits for a termination signal.
    pub async fn stop(&self) {
        while !TERMINATING.contains(&self.next().await) {}
    }

    /// Waits for a signal that would have ended this process if nothing had listened.
    pub async fn fatal(&self) -> Signal {
        loop {
            let signal = self.next().await;
            if !ignored().contains(signal) {
                return signal;
            }
        }
    }

    /// Waits for `call`, or fails with [`INTERRUPTED`] if a termination signal arrives first.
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

    /// Stops listening, and performs the default action of any signals that were received but not handled.
    pub fn close(self) {
        let mut received = self.received.into_inner();
        received.close();
        while let Ok(signal) = received.try_recv() {
            raise_default(signal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reload_is_not_remembered_as_a_stop() {
        let (sender, received) = mpsc::unbounded_channel();
        let signals = Signals { received: received.into(), was_stopped: false.into() };
        for (signal, expected) in [(SIGHUP, false), (SIGTERM, true), (SIGHUP, true)] {
            sender.send(signal).unwrap();
            assert_eq!(signals.next().await, signal);
            assert_eq!(signals.was_stopped(), expected);
        }
    }
}
