//! The signals of a node: which of them stop it, which one hurries that, and which has it read its files.

use std::io::IsTerminal;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Heard from the moment it is made.
pub struct Signals {
    interrupt: Heard,
    terminate: Heard,
    hangup: Heard,
    /// There SIGHUP means that the window was closed. Elsewhere `logrotate` and `systemctl reload` send it.
    logs_to_terminal: bool,
}

impl Signals {
    pub fn listen() -> Self {
        Self {
            interrupt: Heard::new(SignalKind::interrupt()),
            terminate: Heard::new(SignalKind::terminate()),
            hangup: Heard::new(SignalKind::hangup()),
            logs_to_terminal: std::io::stderr().is_terminal(),
        }
    }

    /// Until the node is asked to stop. `reopen` is called at each SIGHUP that does not ask for that.
    pub async fn stop(&mut self, reopen: impl Fn()) {
        loop {
            tokio::select! {
                // A Ctrl-C that comes together with a wrapper's SIGTERM is no second one.
                biased;
                () = self.interrupt.next() => return,
                () = self.terminate.next() => return,
                () = self.hangup.next() => {}
            }
            if self.logs_to_terminal {
                return;
            }
            tracing::info!(
                "SIGHUP: certificates, keys and secrets are read anew; settings only at the start"
            );
            reopen();
        }
    }

    /// Until a further Ctrl-C. A second SIGTERM is none: supervisors and wrappers each send their own.
    pub async fn hurry(&mut self) {
        self.interrupt.next().await;
    }
}

struct Heard(Option<Signal>);

impl Heard {
    fn new(kind: SignalKind) -> Self {
        Self(signal(kind).inspect_err(|error| tracing::warn!(%error, ?kind, "a signal cannot be heard")).ok())
    }

    async fn next(&mut self) {
        match &mut self.0 {
            Some(signal) => _ = signal.recv().await,
            None => std::future::pending().await,
        }
    }
}
