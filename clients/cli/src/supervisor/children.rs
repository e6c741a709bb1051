//! The children of this process: who has ended, who is suspended, who has the terminal.
//!
//! A shell knows only our process group. So when a command is suspended we suspend that group, and the other way round.
//! Nothing here continues a command by itself: `running` asks for that, after a look at the lease.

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

static ALL: Mutex<Children> = Mutex::new(Children { known: BTreeMap::new(), is_collecting: false });
/// Notified when a child has ended or stopped.
pub static CHANGED: Notify = Notify::const_new();

pub fn all() -> MutexGuard<'static, Children> {
    ALL.lock().unwrap_or_else(PoisonError::into_inner)
}

pub struct Children {
    known: BTreeMap<Pid, State>,
    is_collecting: bool,
}

#[derive(Default)]
struct State {
    status: Option<ExitStatus>,
    /// It is a command, and is suspended with us. Helpers stay awake.
    is_in_job: bool,
    terminal: Option<Terminal>,
    /// It gets the terminal when it goes on, if we have it then.
    wants_terminal: bool,
    is_suspended: bool,
}

impl Children {
    fn start_collecting(&mut self) -> io::Result<()> {
        // What a command leaves behind becomes our child: a group with a zombie that nobody collects never looks empty.
        #[cfg(target_os = "linux")]
        let _ = nix::sys::prctl::set_child_subreaper(true);
        let mut changes = signal(SignalKind::child())?;
        tokio::spawn(async move {
            while changes.recv().await.is_some() {
                all().collect();
                CHANGED.notify_waiters();
            }
        });
        self.is_collecting = true;
        Ok(())
    }

    /// Collect all that have ended, also those that we only inherited.
    fn collect(&mut self) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            let pid = Pid::from_raw(pid.as_raw_pid());
            if let Some(Ok(signal)) = status.stopping_signal().map(Signal::try_from) {
                self.stopped(pid, signal);
            } else if let Some(state) = self.known.get_mut(&pid) {
                state.status = Some(ExitStatus::from_raw(status.as_raw()));
            }
        }
    }

    fn stopped(&mut self, pid: Pid, signal: Signal) {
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
            // Ctrl-Z. It comes back to us, in `suspend`.
            let _ = killpg(getpgrp(), SIGTSTP);
        }
    }

    fn terminals(&self) -> impl Iterator<Item = &Terminal> {
        self.known.values().filter_map(|state| state.terminal.as_ref())
    }

    /// Whether we or one of our commands have the terminal.
    fn in_foreground(&self) -> bool {
        self.terminals().any(|terminal| terminal.is_with_owner() || terminal.is_with_borrower())
    }

    /// Our process group has got one of [`signals::SUSPENDING`]. Returns when we are continued.
    pub fn suspend(&mut self, signal: Signal, stay_awake: bool) {
        let in_foreground = self.in_foreground();
        for state in self.known.values_mut() {
            // It has asked for the terminal, in `stopped`, and waits.
            state.is_suspended |= state.wants_terminal;
            state.wants_terminal |= state.terminal.as_mut().is_some_and(Terminal::take_back);
        }
        if signal != SIGTSTP && (in_foreground || stay_awake) {
            // Who asked for the terminal may try again. If that was a pager in our pipeline, it has it now.
            let _ = killpg(getpgrp(), SIGCONT);
            return;
        }
        for (group, state) in self.known.iter_mut().filter(|(_, state)| state.is_in_job) {
            state.is_suspended = true;
            let _ = killpg(*group, SIGTSTP);
        }
        signals::obey(signal);
    }
}

/// A child that leads a process group. Dropping it takes the terminal back.
pub struct Child(Pid);

impl Child {
    pub fn spawn(mut command: std::process::Command) -> io::Result<Self> {
        // Locked until it is known, or its end could be taken for that of a stranger.
        let mut all = all();
        if !all.is_collecting {
            all.start_collecting()?;
        }
        let pid = Pid::from_raw(command.process_group(0).spawn()?.id().cast_signed());
        all.known.insert(pid, State::default());
        Ok(Self(pid))
    }

    pub fn pid(&self) -> Pid {
        self.0
    }

    fn state<T>(&self, look: impl FnOnce(&mut State) -> T) -> T {
        look(all().known.entry(self.0).or_default())
    }

    /// How it has ended.
    pub fn status(&self) -> Option<ExitStatus> {
        self.state(|state| state.status)
    }

    /// Signal the whole group, of which nobody may be left.
    pub fn signal(&self, signal: Signal) {
        let _ = killpg(self.0, signal);
    }

    pub fn group_is_empty(&self) -> bool {
        killpg(self.0, None) == Err(nix::errno::Errno::ESRCH)
    }

    /// Make it part of our job, and let it have the terminal: at once, or when it first uses it.
    pub fn join_job(&self, at_once: bool) {
        self.state(|state| {
            state.is_in_job = true;
            state.terminal = Terminal::open(getpgrp(), self.0);
            if at_once && let Some(terminal) = &mut state.terminal {
                terminal.lend();
            }
        });
    }

    /// Continue it if it is suspended and `may` agrees. We are not suspended between the question and the deed.
    /// Answers whether it runs.
    pub fn resume(&self, may: impl FnOnce() -> bool) -> bool {
        let mut all = all();
        let is_lent = all.terminals().any(Terminal::is_with_borrower);
        let state = all.known.entry(self.0).or_default();
        if !state.is_suspended {
            return true;
        }
        if !may() {
            return false;
        }
        // Commands that run side by side get the terminal one after the other.
        if state.wants_terminal && !state.terminal.as_mut().is_some_and(Terminal::lend) && is_lent {
            return false;
        }
        (state.is_suspended, state.wants_terminal) = (false, false);
        self.signal(SIGCONT);
        true
    }

    /// Kill and collect a helper, which ends at once, so that we leave no zombie if we end next.
    pub fn dismiss(&self) {
        self.state(|state| {
            if state.status.is_none() && kill(self.0, SIGKILL).is_ok() {
                let _ = nix::sys::wait::waitpid(self.0, None);
            }
        });
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let mut all = all();
        if let Some(State { terminal: Some(mut terminal), .. }) = all.known.remove(&self.0) {
            terminal.take_back();
        }
    }
}
