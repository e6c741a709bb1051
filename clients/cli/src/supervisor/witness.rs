//! A shell process that waits alongside each command. Because it is a different program, tools that select Coracle's
//! processes by name or executable miss it.
//!
//! This has two uses. If the witness gets SIGTERM, the signal was sent to all processes, as systemd does, so the
//! command got it too. And if the supervisor and the watchdog are killed together, the witness kills the command's
//! group and its marked descendants.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use tokio::io::AsyncReadExt;

use super::children::ChildProcess;
use super::exec_gate::ExecGate;
use super::executable;
use super::process_marker::{LIMIT_LABEL, ProcessMarker, can_inspect_processes};

/// The shell's standard input is a socket that receives no data, so `read` returns only when the other end is closed.
/// `$1` is the command's group. `$2`, unless it is empty, matches the limit that marks the command's descendants. The
/// watchdog of a nested command is spared, so that it can kill that command's descendants.
const SCRIPT: &str = r#"trap '' HUP INT QUIT USR1 USR2; echo >&0; read _; kill -9 -$1
[ -z "$2" ] || for round in 1 2 3; do for pid in $(grep -ls "$2" /proc/[0-9]*/limits | cut -d/ -f3); do
grep -qs __watchdog /proc/$pid/cmdline || kill -9 $pid; done; done"#;

/// The supervisor's handle to a witness. Dropping it kills the shell, but not the command.
pub(super) struct Witness {
    process: ChildProcess,
    socket: tokio::net::UnixStream,
}

impl Witness {
    /// Starts the shell. If there is no `/bin/sh`, the process exits immediately and provides no protection.
    pub fn spawn(group: Pid, mark: ProcessMarker) -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let socket = tokio::net::UnixStream::from_std(socket)?;
        let mut command = std::process::Command::new(executable::running());
        // In bash, TMOUT would make `read` time out.
        command.env_remove("TMOUT").stdout(Stdio::null()).stderr(Stdio::null());
        let is_marked = mark.is_leased && can_inspect_processes();
        let limit = if is_marked { format!("^{LIMIT_LABEL} *{} ", mark.id) } else { String::new() };
        let argv = ["/bin/sh", "-c", SCRIPT, "witness", &group.to_string(), &limit].map(OsString::from);
        // Start through the exec gate, which unblocks SIGTERM.
        let (gate, process) = ExecGate::spawn(command, &argv, None)?;
        gate.open(theirs.as_fd())?;
        Ok(Self { process, socket })
    }

    /// Waits until the shell is running, or has failed to start.
    pub async fn started(&mut self) {
        let _ = self.socket.read_u8().await;
    }

    /// Returns a copy of the socket. The witness does not kill the group while any process has it open.
    pub fn lifeline(&self) -> io::Result<OwnedFd> {
        self.socket.as_fd().try_clone_to_owned()
    }

    /// Whether SIGTERM has been sent to the shell, which has not been reaped yet. Only Linux shows that.
    pub fn has_pending_sigterm(&self) -> bool {
        let pending = || {
            let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.pid())).ok()?;
            let mask = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"))?;
            u128::from_str_radix(mask.trim(), 16).ok()
        };
        let sigterm = 1 << (Signal::SIGTERM as u32 - 1);
        can_inspect_processes()
            && self.process.status().is_none()
            && pending().is_some_and(|mask| mask & sigterm != 0)
    }

    pub fn has_died_of(&self, signal: Signal) -> bool {
        self.process.status().and_then(|status| status.signal()) == Some(signal as i32)
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.process.kill_and_reap();
    }
}
