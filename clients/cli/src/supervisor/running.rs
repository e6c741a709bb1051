//! Supervises a command from its start until its process group is gone.
//!
//! Signals are always sent before they are reported, because writing to standard error may block.

use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{self, SIGCONT, SIGKILL, SIGTERM};
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use super::children::{CHANGED, ChildProcess};
use super::exec_gate::ExecGate;
use super::lease::{LeaseAction, POLL_INTERVAL, RunLease};
use super::process_marker::ProcessMarker;
use super::signals::{Signals, TERMINATING};
use super::watchdog::Watchdog;

/// How long to delay forwarding SIGTERM, to see whether its sender also signals the command directly.
const SIGTERM_DELAY: Duration = Duration::from_millis(200);
/// If the command got SIGTERM longer than this before the supervisor did, the two signals are unrelated.
const SAME_SIGNAL_WINDOW: Duration = Duration::from_secs(2);
/// How long to wait for a group to exit after SIGKILL. Any process that remains cannot be killed by the supervisor.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// When and how a command is stopped.
pub struct StopPolicy<'a> {
    pub lease: Option<RunLease<'a>>,
    /// The time between SIGTERM and SIGKILL.
    pub grace: Duration,
    /// Identifies the command's descendants. It is in the environment only for a leased command or a health check.
    pub mark: ProcessMarker,
    pub background: Background,
}

/// What happens to the background processes of a command that exits by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Background {
    Leave,
    /// The command counts as running until they have exited, except for those that have called `setsid`.
    Await,
    Stop,
}

/// The outcome of a supervised command.
#[derive(Debug, Clone, Copy)]
pub struct CommandExit {
    pub status: ExitStatus,
    /// Whether the lease was lost before the command exited.
    pub is_lost: bool,
    /// Whether the command is known to have received SIGTERM.
    pub got_sigterm: bool,
    /// The command's process group, if processes remain in it.
    group: Option<Pid>,
    mark: ProcessMarker,
}

impl CommandExit {
    /// The exit code as a shell reports it: 128 plus the signal number if the command was killed.
    pub fn code(self) -> u8 {
        code(self.status)
    }

    /// Kills the command's remaining background processes. Call it if the lease turns out to have been lost earlier.
    pub fn kill_leftovers(self) {
        if let Some(group) = self.group {
            let _ = killpg(group, SIGKILL);
        }
        self.mark.kill_all();
    }
}

fn code(status: ExitStatus) -> u8 {
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0));
    u8::try_from(code & 0xff).unwrap_or(1)
}

/// A started command. It is supervised only while [`RunningCommand::wait`] is awaited. Dropping it kills the group.
pub struct RunningCommand<'a> {
    pid: i32,
    phase: CommandPhase<'a>,
}

enum CommandPhase<'a> {
    Alive(Box<SupervisedGroup<'a>>),
    Ended(CommandExit),
}

impl<'a> RunningCommand<'a> {
    pub(super) fn begin(
        child: ChildProcess,
        gate: ExecGate,
        watchdog: Watchdog,
        rules: StopPolicy<'a>,
        input: BorrowedFd,
    ) -> io::Result<Self> {
        let pid = child.pid().as_raw();
        let sigterm = SigtermState::NotRequested;
        let verdict = LeaseAction::Continue;
        let mut group = SupervisedGroup {
            child,
            watchdog,
            rules,
            sigterm,
            is_stop_requested: false,
            kill_at: None,
            verdict,
            is_awaiting_background: false,
            is_finished: false,
        };

        group.enforce_lease();
        gate.open(input)?;
        Ok(Self { pid, phase: CommandPhase::Alive(Box::new(group)) })
    }

    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// Forwards a signal that was just received to the group. The first SIGTERM is skipped if the command also got it.
    pub fn forward(&mut self, signal: Signal) {
        self.forward_received_at(Instant::now(), signal);
    }

    /// Forwards a signal that the supervisor received earlier, at `received`.
    pub fn forward_received_at(&mut self, received: Instant, signal: Signal) {
        let CommandPhase::Alive(group) = &mut self.phase else { return };
        group.is_stop_requested |= TERMINATING.contains(&signal);
        match (signal, group.sigterm) {
            (SIGTERM, SigtermState::NotRequested) => group.sigterm = SigtermState::Delayed(received),
            (SIGKILL, _) => group.kill(),
            _ => group.signal(signal),
        }
    }

    /// Sends SIGTERM, followed by SIGKILL after the grace period.
    pub fn stop(&mut self) {
        if let CommandPhase::Alive(group) = &mut self.phase {
            group.stop();
        }
    }

    /// Sends any signals that are due. Returns the outcome once the group is gone and the terminal has been taken back.
    pub fn poll(&mut self) -> Option<CommandExit> {
        let end = match &mut self.phase {
            CommandPhase::Alive(group) => group.poll()?,
            CommandPhase::Ended(end) => *end,
        };
        self.phase = CommandPhase::Ended(end);
        Some(end)
    }

    /// Supervises the command until it has exited. This is cancel-safe.
    pub async fn wait(&mut self) -> CommandExit {
        loop {
            let changed = CHANGED.notified();
            if let Some(end) = self.poll() {
                return end;
            }
            let _ = tokio::time::timeout(POLL_INTERVAL, changed).await;
        }
    }

    /// Like [`Self::wait`], but also forwards `signals` to the command.
    pub async fn wait_forwarding(&mut self, signals: &Signals) -> CommandExit {
        loop {
            tokio::select! {
                end = self.wait() => return end,
                signal = signals.next() => self.forward(signal),
            }
        }
    }
}

/// The state of the first SIGTERM for the command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SigtermState {
    NotRequested,
    /// Delayed since this time.
    Delayed(Instant),
    Done,
}

struct SupervisedGroup<'a> {
    child: ChildProcess,
    watchdog: Watchdog,
    rules: StopPolicy<'a>,
    sigterm: SigtermState,
    /// Whether a termination signal has been forwarded.
    is_stop_requested: bool,
    kill_at: Option<Instant>,
    /// The most severe action taken so far.
    verdict: LeaseAction,
    is_awaiting_background: bool,
    is_finished: bool,
}

impl SupervisedGroup<'_> {
    fn poll(&mut self) -> Option<CommandExit> {
        // Read the status before the lease: a lease that is valid after the exit was seen was also valid at the exit.
        let status = self.child.status();
        let is_empty = status.is_some() && self.child.group_is_empty();
        let is_watched = self.watchdog.poll(status.is_some());
        self.enforce_lease();
        if self.killed_for().is_some() {
            self.kill();
        } else if !is_watched {
            self.kill();
            report!("coracle: the watchdog process has died; killing the command");
        }
        self.send_sigterm_if_due();

        let mut status = status?;
        let has_exited_by_itself = self.has_exited_by_itself(status);
        if has_exited_by_itself && self.awaits_background(is_empty) {
            return None;
        }
        if !has_exited_by_itself && self.is_awaiting_background {
            // The command's own status would report unfinished work as done.
            status = ExitStatus::from_raw(SIGTERM as i32);
        }

        self.is_finished = (has_exited_by_itself && self.rules.background != Background::Stop)
            || (is_empty && !self.rules.mark.kill())
            || self.killed_for().is_some_and(|time| time > KILL_TIMEOUT);
        if !self.is_finished {
            if is_empty || code(status) == 128 + SIGKILL as u8 {
                self.kill();
            } else {
                self.stop();
            }
            return None;
        }
        Some(CommandExit {
            status,
            is_lost: self.verdict != LeaseAction::Continue,
            group: (!is_empty).then(|| self.child.pid()),
            mark: self.rules.mark,
            got_sigterm: self.watchdog.got_sigterm.is_some() || code(status) == 128 + SIGTERM as u8,
        })
    }

    /// Returns whether background processes keep the exited command from counting as finished, and reports that once.
    fn awaits_background(&mut self, is_group_empty: bool) -> bool {
        if self.rules.background != Background::Await || (self.is_awaiting_background && !is_group_empty) {
            return self.is_awaiting_background;
        }

        let pids = self.rules.mark.attached_processes();
        let is_any_left = !is_group_empty || !pids.is_empty();
        if is_any_left && !std::mem::replace(&mut self.is_awaiting_background, true) {
            // Ctrl-C must reach the supervisor, because a shell's background processes ignore it.
            self.child.take_back_terminal();
            report!(
                "coracle: the command has exited; waiting for its background processes, which `setsid` would detach pids={pids:?}"
            );
        }
        is_any_left
    }

    /// Whether the command exited without being stopped. If so, its background processes may be meant to keep running.
    fn has_exited_by_itself(&self, status: ExitStatus) -> bool {
        // A shell script exits with 128 plus the signal number when one of its steps is killed.
        let is_signal_code = |code| Signal::try_from(code - 128).is_ok();
        status.code().is_some_and(|code| !is_signal_code(code))
            && self.verdict == LeaseAction::Continue
            && self.kill_at.is_none()
            && !self.is_stop_requested
            && self.watchdog.got_sigterm.is_none()
    }

    fn enforce_lease(&mut self) {
        let lease = self.rules.lease;
        // After Ctrl-Z, a renewal is overdue. If little validity remains, the command stays suspended until it is
        // renewed.
        let runs = self.child.resume(|| lease.is_none_or(|lease| lease.action() == LeaseAction::Continue));
        let Some(lease) = lease else { return };
        self.watchdog.set_deadline(lease.deadline());
        let verdict = if self.watchdog.has_killed_group { LeaseAction::Kill } else { lease.action() };
        match (self.verdict, verdict) {
            (LeaseAction::Continue | LeaseAction::Terminate, LeaseAction::Kill) => self.kill(),
            (LeaseAction::Continue, LeaseAction::Terminate) if runs && !self.child.group_is_empty() => {
                self.sigterm = SigtermState::Done;
                self.signal(SIGTERM);
                report!("coracle: the claim is about to expire; stopping the command");
            }
            _ => return,
        }
        self.verdict = verdict;
    }

    fn send_sigterm_if_due(&mut self) {
        let SigtermState::Delayed(since) = self.sigterm else { return };
        if self.watchdog.got_sigterm.is_some_and(|at| at + SAME_SIGNAL_WINDOW > since) {
            self.sigterm = SigtermState::Done;
        } else if since.elapsed() >= SIGTERM_DELAY {
            self.sigterm = SigtermState::Done;
            self.signal(SIGTERM);
        }
    }

    fn signal(&self, signal: Signal) {
        self.child.signal(signal);
        // A stopped process does not act on the signal until it is resumed.
        if TERMINATING.contains(&signal)
            && self.rules.lease.is_none_or(|lease| lease.action() != LeaseAction::Kill)
        {
            self.child.signal(SIGCONT);
        }
    }

    fn stop(&mut self) {
        let now = Instant::now();
        if self.sigterm == SigtermState::NotRequested {
            self.sigterm = SigtermState::Delayed(now);
        }
        self.kill_at = self.kill_at.or(now.checked_add(self.rules.grace.saturating_add(SIGTERM_DELAY)));
    }

    fn kill(&mut self) {
        self.child.signal(SIGKILL);
        self.rules.mark.kill();
        if self.killed_for().is_none() {
            self.kill_at = Some(Instant::now());
        }
    }

    /// How long SIGKILL has been due, or `None` if it is not due yet.
    fn killed_for(&self) -> Option<Duration> {
        Instant::now().checked_duration_since(self.kill_at?)
    }
}

impl Drop for SupervisedGroup<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            self.kill();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn child_exit_status_maps_to_an_exit_code() {
        for (raw, expected) in [(0, 0), (7 << 8, 7), (9, 137), (15, 143)] {
            assert_eq!(code(ExitStatus::from_raw(raw)), expected);
        }
    }
}
