//! A process beside each command that ends its group when the supervisor cannot, being dead, stopped or stuck.
//!
//! Its standard input is a socket. The supervisor writes deadlines to it, and its death closes it. The watchdog is in a
//! process group of its own and blocks all signals.

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGTERM};
use nix::sys::signal::{SigSet, SigmaskHow, killpg};
use nix::unistd::{Pid, getpgrp};
use tokio::io::AsyncReadExt;

use super::children::Child;
use super::lease::{STEP, now};
use super::program;
use super::strays::Mark;
use super::terminal::Terminal;
use super::witness::Witness;
use crate::exit::Failure;

/// What a watchdog says, a byte each.
const READY: u8 = b'r';
const DEADLINE_PASSED: u8 = b'd';

/// From SIGTERM to SIGKILL for a command without a lease whose supervisor has died.
const ORPHANED: Duration = Duration::from_secs(2);
/// Deadlines that differ by less are one, read twice.
const JITTER: Duration = Duration::from_millis(2);

/// The supervisor's side. Dropping it ends the watchdog, and leaves the command alone.
pub(super) struct Watchdog {
    process: Child,
    witness: Witness,
    socket: UnixStream,
    deadline: Duration,
    /// When the witness was found to have got SIGTERM.
    pub got_sigterm: Option<Instant>,
    /// It has killed the group because the deadline passed.
    pub has_struck: bool,
}

impl Watchdog {
    /// Start one for a process group, and wait until it watches.
    pub async fn start(group: Pid, mark: Mark) -> io::Result<Self> {
        let witness = Witness::spawn(group)?;
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let mut command = std::process::Command::new(program::running());
        // Not by our name: `pkill coracle` shall miss it.
        command.arg0("supervisor").args(["__watchdog", &getpgrp().to_string(), &group.to_string()]);
        command.arg(mark.0.to_string()).stdin(OwnedFd::from(theirs)).stdout(witness.lifeline()?);
        // It inherits the mask, and so bears signals from its first moment.
        let blocked = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        let process = Child::spawn(command);
        blocked.thread_set_mask()?;
        let mut watchdog = Self {
            witness,
            process: process?,
            socket,
            deadline: Duration::ZERO,
            got_sigterm: None,
            has_struck: false,
        };
        tokio::net::UnixStream::from_std(watchdog.socket.try_clone()?)?.read_u8().await?;
        watchdog.witness.started().await;
        Ok(watchdog)
    }

    /// Have the group killed when [`now`] reaches this, unless another deadline comes before.
    pub fn set_deadline(&mut self, deadline: Duration) {
        let millis = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
        if deadline.abs_diff(self.deadline) > JITTER && self.socket.write_all(&millis.to_le_bytes()).is_ok() {
            self.deadline = deadline;
        }
    }

    /// Take in what has happened. Answers false if it or the witness has been killed.
    pub fn listen(&mut self) -> bool {
        if self.witness.has_died_of(SIGTERM) {
            self.got_sigterm.get_or_insert_with(Instant::now);
        }
        loop {
            match self.socket.read_exact(&mut [0]) {
                Ok(()) => self.has_struck = true,
                Err(error) => {
                    return error.kind() == ErrorKind::WouldBlock && !self.witness.has_died_of(SIGKILL);
                }
            }
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.process.dismiss();
    }
}

/// `__watchdog OWNER GROUP MARK`
#[derive(Debug, clap::Parser)]
pub struct Args {
    /// The process group of the supervisor, to which the terminal goes back.
    owner: i32,
    /// The process group of the command. 0 and 1 would mean others to kill(2).
    #[arg(value_parser = clap::value_parser!(i32).range(2..))]
    group: i32,
    /// What the steps that have left the group are known by.
    mark: u128,
}

/// Be the watchdog.
pub fn run(args: &Args) -> Result<(), Failure> {
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_name(c"watchdog");
    let group = Pid::from_raw(args.group);
    let mut terminal = Terminal::open(Pid::from_raw(args.owner), group);
    terminal.iter_mut().for_each(Terminal::note_modes);
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.write_all(&[READY])?;

    let is_leased = watch(&mut socket);
    let _ = killpg(group, if is_leased { SIGKILL } else { SIGTERM });
    if let Some(terminal) = &mut terminal {
        terminal.take_back();
    }
    if is_leased {
        Mark(args.mark).kill_all();
    } else {
        let _ = killpg(group, SIGCONT);
        let end = now() + ORPHANED;
        while now() < end && killpg(group, None).is_ok() {
            std::thread::sleep(STEP);
        }
        let _ = killpg(group, SIGKILL);
    }
    Ok(())
}

/// Wait until the supervisor is dead or the deadline has passed. Answers whether there was a deadline.
fn watch(socket: &mut UnixStream) -> bool {
    let mut deadline: Option<Duration> = None;
    loop {
        let left = deadline.map(|deadline| deadline.saturating_sub(now()));
        // With no time left it reads once more: a later deadline may be waiting.
        let _ = socket.set_read_timeout(left.map(|left| left.clamp(JITTER, STEP)));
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
