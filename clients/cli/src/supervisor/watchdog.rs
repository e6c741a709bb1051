//! A helper process for each command that kills the command's group if the supervisor is dead, stopped or stuck.
//!
//! The watchdog's standard input is a socket. The supervisor writes deadlines to it, and the socket closes when the
//! supervisor dies. The watchdog has its own process group, and blocks all signals.

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGTERM};
use nix::sys::signal::{SigSet, SigmaskHow, killpg};
use nix::unistd::{Pid, getpgrp};
use tokio::io::AsyncReadExt;

use super::children::ChildProcess;
use super::executable;
use super::lease::{POLL_INTERVAL, now};
use super::process_marker::ProcessMarker;
use super::terminal::Terminal;
use super::witness::Witness;
use crate::support::exit::Failure;

/// The first argument of a watchdog process.
pub const SUBCOMMAND: &str = "__watchdog";

/// The watchdog's messages to the supervisor, one byte each.
const READY: u8 = b'r';
const DEADLINE_PASSED: u8 = b'd';

/// The time between SIGTERM and SIGKILL for a command without a lease whose supervisor has died.
const ORPHAN_GRACE: Duration = Duration::from_secs(2);
/// Deadlines that differ by less than this are the same deadline, computed twice.
const JITTER: Duration = Duration::from_millis(2);

/// The supervisor's handle to a watchdog. Dropping it kills the watchdog, but not the command.
pub(super) struct Watchdog {
    process: ChildProcess,
    witness: Witness,
    socket: UnixStream,
    deadline: Duration,
    /// When the witness was first seen to have received SIGTERM.
    pub got_sigterm: Option<Instant>,
    /// Whether the watchdog has killed the group because the deadline passed.
    pub has_killed_group: bool,
}

impl Watchdog {
    /// Starts a watchdog and a witness for a process group, and waits until both are ready.
    pub async fn start(group: Pid, mark: ProcessMarker) -> io::Result<Self> {
        let witness = Witness::spawn(group, mark)?;
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;

        let mut command = std::process::Command::new(executable::running());
        // Use another process name, so that `pkill coracle` does not match the watchdog.
        command.arg0("supervisor").args([SUBCOMMAND, &getpgrp().to_string(), &group.to_string()]);
        command.arg(mark.id.to_string()).stdin(OwnedFd::from(theirs)).stdout(witness.lifeline()?);

        // The child inherits the signal mask, so it is immune to signals from the start.
        let blocked = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        let process = ChildProcess::spawn(command);
        blocked.thread_set_mask()?;

        let mut watchdog = Self {
            witness,
            process: process?,
            socket,
            deadline: Duration::ZERO,
            got_sigterm: None,
            has_killed_group: false,
        };

        tokio::net::UnixStream::from_std(watchdog.socket.try_clone()?)?.read_u8().await?;
        watchdog.witness.started().await;
        Ok(watchdog)
    }

    /// Tells the watchdog to kill the group when [`now`] reaches `deadline`, unless a new deadline is set before then.
    pub fn set_deadline(&mut self, deadline: Duration) {
        let millis = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
        if deadline.abs_diff(self.deadline) > JITTER && self.socket.write_all(&millis.to_le_bytes()).is_ok() {
            self.deadline = deadline;
        }
    }

    /// Processes events from the watchdog and the witness. Returns `false` if either has been killed.
    pub fn poll(&mut self, has_command_exited: bool) -> bool {
        // On a busy machine, the command can handle a signal and exit before the witness runs again.
        if (has_command_exited && self.witness.has_pending_sigterm()) || self.witness.has_died_of(SIGTERM) {
            self.got_sigterm.get_or_insert_with(Instant::now);
        }
        loop {
            match self.socket.read_exact(&mut [0]) {
                Ok(()) => self.has_killed_group = true,
                Err(error) => {
                    return error.kind() == ErrorKind::WouldBlock && !self.witness.has_died_of(SIGKILL);
                }
            }
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.process.kill_and_reap();
    }
}

/// The arguments of `__watchdog OWNER GROUP MARK`.
#[derive(Debug, clap::Parser)]
pub struct Args {
    /// The supervisor's process group, to which the terminal is returned.
    owner: i32,
    /// The command's process group. 0 and 1 are rejected, because they have special meanings for kill(2).
    #[arg(value_parser = clap::value_parser!(i32).range(2..))]
    group: i32,
    /// The marker that identifies descendants that have left the group.
    mark: u64,
}

/// Runs the watchdog process.
pub fn run(args: &Args) -> Result<(), Failure> {
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_name(c"watchdog");
    let group = Pid::from_raw(args.group);
    let mut terminal = Terminal::open(Pid::from_raw(args.owner), group);
    terminal.iter_mut().for_each(Terminal::save_modes);
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.write_all(&[READY])?;

    let is_leased = watch(&mut socket);
    let _ = killpg(group, if is_leased { SIGKILL } else { SIGTERM });
    if let Some(terminal) = &mut terminal {
        terminal.take_back();
    }
    if is_leased {
        ProcessMarker { id: args.mark, is_leased }.kill_all();
    } else {
        let _ = killpg(group, SIGCONT);
        let end = now() + ORPHAN_GRACE;
        while now() < end && killpg(group, None).is_ok() {
            std::thread::sleep(POLL_INTERVAL);
        }
        let _ = killpg(group, SIGKILL);
    }
    Ok(())
}

/// Waits until the supervisor dies or the deadline passes. Returns whether a deadline was ever set.
fn watch(socket: &mut UnixStream) -> bool {
    let mut deadline: Option<Duration> = None;
    loop {
        let left = deadline.map(|deadline| deadline.saturating_sub(now()));
        // Read once more even if no time is left, because a later deadline may already be in the socket.
        let _ = socket.set_read_timeout(left.map(|left| left.clamp(JITTER, POLL_INTERVAL)));
        let mut millis = [0; 8];
        match socket.read_exact(&mut millis) {
            Ok(()) => deadline = Some(Duration::from_millis(u64::from_le_bytes(millis))),
            Err(error) if error.kind() != ErrorKind::WouldBlock => return deadline.is_some(),
            Err(_) if left == Some(Duration::ZERO) => {
                let _ = socket.write_all(&[DEADLINE_PASSED]);
                return true;
            }
            Err(_) => {}
        }
    }
}
