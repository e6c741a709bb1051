//! Handles signals: SIGTERM and SIGINT stop the node, a further SIGINT skips the drain, and SIGHUP reloads credentials.

use std::io::IsTerminal;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The node's signal handlers. They are active from the moment this is created.
pub struct Signals {
    interrupt: SignalListener,
    terminate: SignalListener,
    hangup: SignalListener,
    /// On a terminal, SIGHUP means that the window was closed. Otherwise it comes from `logrotate` or
    /// `systemctl reload`.
    logs_to_terminal: bool,
}

impl Signals {
    pub fn listen() -> Self {
        Self {
            interrupt: SignalListener::new(SignalKind::interrupt()),
            terminate: SignalListener::new(SignalKind::terminate()),
            hangup: SignalListener::new(SignalKind::hangup()),
            logs_to_terminal: std::io::stderr().is_terminal(),
        }
    }

    /// Waits for a signal that stops the node. Calls `reopen` for each SIGHUP that does not.
    pub async fn stop(&mut self, reopen: impl Fn()) {
        loop {
            tokio::select! {
                // Consume SIGINT first, so that a Ctrl-C that arrives with a wrapper's SIGTERM does not count as a
                // second one.
                biased;
                () = self.interrupt.next() => return,
                () = self.terminate.next() => return,
                () = self.hangup.next() => {}
            }
            if self.logs_to_terminal {
                return;
            }
            tracing::info!("SIGHUP: reloading certificates, keys and secrets; other settings need a restart");
            reopen();
        }
    }

    /// Waits for another Ctrl-C. A second SIGTERM does not count, because supervisors and wrappers each send their own.
    pub async fn second_interrupt(&mut self) {
        self.interrupt.next().await;
    }
}

struct SignalListener(Option<Signal>);

impl SignalListener {
    fn new(kind: SignalKind) -> Self {
        Self(
            signal(kind)
                .inspect_err(|error| tracing::warn!(%error, ?kind, "cannot install a signal handler"))
                .ok(),
        )
    }

    async fn next(&mut self) {
        match &mut self.0 {
            Some(signal) => _ = signal.recv().await,
            None => std::future::pending().await,
        }
    }
}
