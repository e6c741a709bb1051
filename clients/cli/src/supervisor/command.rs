//! Configures and starts a supervised command.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use tokio::io::AsyncWriteExt;

use super::error_relay::ErrorRelay;
use super::exec_gate::ExecGate;
use super::process_marker::ProcessMarker;
use super::running::StopPolicy;
use super::watchdog::Watchdog;
use super::{Background, CommandExit, RunLease, RunningCommand, Signal, Signals, executable, signals};
use crate::support::exit::Failure;

const DEFAULT_GRACE: Duration = Duration::from_secs(5);

/// A builder for a supervised command.
pub struct SupervisedCommand<'a> {
    argv: Vec<OsString>,
    /// The process to spawn, with the command's environment and output streams.
    process: std::process::Command,
    input: Option<Vec<u8>>,
    rules: StopPolicy<'a>,
}

impl<'a> SupervisedCommand<'a> {
    pub fn new(argv: &[OsString]) -> Self {
        let rules = StopPolicy {
            lease: None,
            grace: DEFAULT_GRACE,
            mark: ProcessMarker::new(),
            background: Background::Leave,
        };
        let mut process = std::process::Command::new(executable::running());
        crate::support::child_env::apply_to(&mut process);
        Self { argv: argv.to_vec(), process, input: None, rules }
    }

    pub fn env(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.process.env(name, value);
        self
    }

    pub fn env_remove(mut self, name: &str) -> Self {
        self.process.env_remove(name);
        self
    }

    /// Gives the command `bytes` as its standard input, instead of the supervisor's.
    pub fn input(mut self, bytes: Vec<u8>) -> Self {
        self.input = Some(bytes);
        self
    }

    /// Redirects the command's standard output and standard error to `file`.
    pub fn log(mut self, file: File) -> io::Result<Self> {
        self.process.stdout(file.try_clone()?).stderr(file);
        Ok(self)
    }

    /// Passes the command's standard error through a relay, which keeps its last line.
    pub fn relay_errors(&mut self) -> io::Result<ErrorRelay> {
        let (relay, pipe) = ErrorRelay::start()?;
        self.process.stderr(pipe);
        Ok(relay)
    }

    /// Lets the command run only for as long as `lease` is valid.
    pub fn lease(mut self, lease: RunLease<'a>) -> Self {
        self.rules.lease = Some(lease);
        self.rules.mark.is_leased = true;
        self.mark_descendants()
    }

    /// Makes a kill also reach the descendants that leave the command's process group.
    pub fn mark_descendants(mut self) -> Self {
        self.process.env(self.rules.mark.variable(), "1");
        self
    }

    /// Sets what happens to the command's background processes if it exits by itself.
    pub fn background(mut self, background: Background) -> Self {
        self.rules.background = background;
        self
    }

    /// Sets the time between SIGTERM and SIGKILL.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.rules.grace = grace;
        self
    }

    pub async fn start(self) -> Result<RunningCommand<'a>, Failure> {
        self.spawn().await.map_err(|error| Failure::Other(format!("cannot start the command: {error}")))
    }

    async fn spawn(self) -> io::Result<RunningCommand<'a>> {
        // In a pipeline, other processes may need the terminal. Process group 0 means that the supervisor's group is
        // outside its container, and could not get the terminal back.
        let is_interactive = self.input.is_none()
            && io::stdin().is_terminal()
            && io::stdout().is_terminal()
            && nix::unistd::getpgrp().as_raw() != 0;
        let input = match self.input {
            Some(bytes) => pipe_of(bytes)?,
            None => io::stdin().as_fd().try_clone_to_owned()?,
        };
        let leased = self.rules.lease.map(|_| self.rules.mark.id);
        let (gate, child) = ExecGate::spawn(self.process, &self.argv, leased)?;
        let watchdog = Watchdog::start(child.pid(), self.rules.mark).await?;
        child.join_job(is_interactive);
        RunningCommand::begin(child, gate, watchdog, self.rules, input.as_fd())
    }

    /// Runs a command without a lease until it exits. A stop signal terminates the command first, and then this
    /// process.
    pub async fn run(self) -> Result<CommandExit, Failure> {
        let signals = Signals::listen();
        let mut running = self.start().await?;

        let mut ending = None;
        let end = loop {
            tokio::select! {
                end = running.wait() => break end,
                signal = signals.next() => match ending {
                    _ if !signals::TERMINATING.contains(&signal) => running.forward(signal),
                    Some(_) => running.forward(Signal::SIGKILL),
                    None => {
                        ending = Some(signal);
                        running.stop();
                    }
                },
            }
        };
        signals.close();

        let Some(signal) = ending else { return Ok(end) };
        Err(signals::die_of(signal))
    }
}

/// Returns the read end of a pipe that yields `bytes`.
fn pipe_of(bytes: Vec<u8>) -> io::Result<OwnedFd> {
    let (mut writer, reader) = tokio::net::unix::pipe::pipe()?;
    // Write errors are ignored: the command does not have to read its input.
    tokio::spawn(async move { writer.write_all(&bytes).await });
    reader.into_blocking_fd()
}
