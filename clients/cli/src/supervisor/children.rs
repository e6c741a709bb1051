//! Tracks this process's children: which have exited, which are suspended, and which has the terminal.
//!
//! The shell knows only the supervisor's process group. So when a command is suspended, that group is suspended too,
//! and vice versa. This module never resumes a command by itself: `running` requests that after checking the lease.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::ExitStatus;
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::sys::signal::Signal::{self, SIGCONT, SIGKILL, SIGTSTP, SIGTTIN, SIGTTOU};
use nix::sys::signal::{kill, killpg};
use nix::unistd::{Pid, getpgrp};
use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

use super::signals;
use super::terminal::Terminal;

static CHILDREN: Mutex<Children> = Mutex::new(Children { known: BTreeMap::new(), is_reaping: false });
/// Notified when a child has ended or stopped.
pub static CHANGED: Notify = Notify::const_new();

pub fn lock() -> MutexGuard<'static, Children> {
    CHILDREN.lock().unwrap_or_else(PoisonError::into_inner)
}

pub struct Children {
    known: BTreeMap<Pid, ChildState>,
    is_reaping: bool,
}

#[derive(Default)]
struct ChildState {
    status: Option<ExitStatus>,
    /// Whether the child is a command, which is suspended together with the supervisor. Helper processes keep running.
    is_in_job: bool,
    terminal: Option<Terminal>,
    /// Whether the child gets the terminal when it is resumed, provided that the supervisor has it then.
    wants_terminal: bool,
    is_suspended: bool,
}

impl Children {
    fn start_reaping(&mut self) -> io::Result<()> {
        // Adopt the command's orphans: a process group with an unreaped zombie would never appear empty.
        #[cfg(target_os = "linux")]
        let _ = nix::sys::prctl::set_child_subreaper(true);
        let mut changes = signal(SignalKind::child())?;
        tokio::spawn(async move {
            while changes.recv().await.is_some() {
                lock().reap();
                CHANGED.notify_waiters();
            }
        });
        self.is_reaping = true;
        Ok(())
    }

    /// Reaps all children that have exited, including adopted ones, and handles those that have stopped.
    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            let pid = Pid::from_raw(pid.as_raw_pid());
            if let Some(Ok(signal)) = status.stopping_signal().map(Signal::try_from) {
                self.on_stopped(pid, signal);
            } else if let Some(state) = self.known.get_mut(&pid) {
                state.status = Some(ExitStatus::from_raw(status.as_raw()));
            }
        }
    }

    fn on_stopped(&mut self, pid: Pid, signal: Signal) {
        let in_foreground = self.in_foreground();
        let Some(state) = self.known.get_mut(&pid).filter(|state| !state.is_suspended) else { return };
        let Some(terminal) = &state.terminal else { return };
        if matches!(signal, SIGTTIN | SIGTTOU) {
            state.wants_terminal = true;
            if in_foreground {
                state.is_suspended = true;
            } else {
                let _ = killpg(getpgrp(), signal);
            }
        } else if terminal.is_with_borrower() {
            // Ctrl-Z. Forward it to the supervisor's group, where `suspend` handles it.
            let _ = killpg(getpgrp(), SIGTSTP);
        }
    }

    fn terminals(&self) -> impl Iterator<Item = &Terminal> {
        self.known.values().filter_map(|state| state.terminal.as_ref())
    }

    /// Whether the supervisor or one of its commands has the terminal.
    fn in_foreground(&self) -> bool {
        self.terminals().any(|terminal| terminal.is_with_owner() || terminal.is_with_borrower())
    }

    /// Handles a suspending signal that was sent to the supervisor's group. Returns when it is resumed.
    pub fn suspend(&mut self, signal: Signal, stay_awake: bool) {
        let in_foreground = self.in_foreground();
        for state in self.known.values_mut() {
            // A child that requested the terminal (see `on_stopped`) is already stopped, waiting for it.
            state.is_suspended |= state.wants_terminal;
            state.wants_terminal |= state.terminal.as_mut().is_some_and(Terminal::take_back);
        }
        if signal != SIGTSTP && (in_foreground || stay_awake) {
            // Let the process that requested the terminal retry. If it is a pager in this pipeline, it now has it.
            let _ = killpg(getpgrp(), SIGCONT);
            return;
        }
        for (group, state) in self.known.iter_mut().filter(|(_, state)| state.is_in_job) {
            state.is_suspended = true;
            let _ = killpg(*group, SIGTSTP);
        }
        signals::raise_default(signal);
    }
}

/// A child process that leads its own process group. Dropping this takes the terminal back.
pub struct ChildProcess(Pid);

impl ChildProcess {
    pub fn spawn(mut command: std::process::Command) -> io::Result<Self> {
        // Hold the lock until the child is registered, or its exit could be mistaken for that of an adopted process.
        let mut all = lock();
        if !all.is_reaping {
            all.start_reaping()?;
        }
        let pid = Pid::from_raw(command.process_group(0).spawn()?.id().cast_signed());
        all.known.insert(pid, ChildState::default());
        Ok(Self(pid))
    }

    pub fn pid(&self) -> Pid {
        self.0
    }

    fn state<T>(&self, action: impl FnOnce(&mut ChildState) -> T) -> T {
        action(lock().known.entry(self.0).or_default())
    }

    /// The exit status, or `None` while the child is running.
    pub fn status(&self) -> Option<ExitStatus> {
        self.state(|state| state.status)
    }

    /// Signals the whole process group, which may be empty.
    pub fn signal(&self, signal: Signal) {
        let _ = killpg(self.0, signal);
    }

    pub fn group_is_empty(&self) -> bool {
        killpg(self.0, None) == Err(nix::errno::Errno::ESRCH)
    }

    /// Adds the child to the supervisor's shell job. It gets the terminal now if `at_once`, and otherwise on first use.
    pub fn join_job(&self, at_once: bool) {
        self.state(|state| {
            state.is_in_job = true;
            state.terminal = Terminal::open(getpgrp(), self.0);
            if at_once && let Some(terminal) = &mut state.terminal {
                terminal.lend();
            }
        });
    }

    pub fn take_back_terminal(&self) {
        self.state(|state| state.terminal.as_mut().map(Terminal::take_back));
    }

    /// Resumes the child if it is suspended and `may` returns true. Returns whether the child is running. The lock
    /// prevents the supervisor from being suspended between that check and the resume.
    pub fn resume(&self, may: impl FnOnce() -> bool) -> bool {
        let mut all = lock();
        let is_lent = all.terminals().any(Terminal::is_with_borrower);
        let state = all.known.entry(self.0).or_default();
        if !state.is_suspended {
            return true;
        }
        if !may() {
            return false;
        }
        // Concurrent commands get the terminal one at a time.
        if state.wants_terminal && !state.terminal.as_mut().is_some_and(Terminal::lend) && is_lent {
            return false;
        }
        state.is_suspended = false;
        state.wants_terminal = false;
        self.signal(SIGCONT);
        true
    }

    /// Kills a helper process and waits for it, which is quick, so that no zombie is left if the supervisor exits next.
    pub fn kill_and_reap(&self) {
        self.state(|state| {
            if state.status.is_none() && kill(self.0, SIGKILL).is_ok() {
                let _ = nix::sys::wait::waitpid(self.0, None);
            }
        });
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        let mut all = lock();
        if let Some(ChildState { terminal: Some(mut terminal), .. }) = all.known.remove(&self.0) {
            terminal.take_back();
        }
    }
}
