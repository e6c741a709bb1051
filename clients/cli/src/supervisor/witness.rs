//! A shell that waits beside each command. Being another program, it is missed by who picks our processes by name or file.
//!
//! So a SIGTERM that ends it was sent to all our processes, as systemd does, and the command has got one, too. And it
//! is left to kill the command's group when supervisor and watchdog are killed together.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use tokio::io::AsyncReadExt;

use super::children::Child;
use super::gate::Gate;
use super::program;

/// Its standard input is a socket, to which nobody else writes.
const SCRIPT: &str = "trap '' HUP INT QUIT USR1 USR2; echo >&0; read _; kill -9 -$1";

/// Dropping it ends the shell, and leaves the command alone.
pub(super) struct Witness {
    process: Child,
    socket: tokio::net::UnixStream,
}

impl Witness {
    /// Where there is no shell the process exits at once, and witnesses nothing.
    pub fn spawn(group: Pid) -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let socket = tokio::net::UnixStream::from_std(socket)?;
        let mut command = std::process::Command::new(program::running());
        // In bash, TMOUT ends a `read`.
        command.env_remove("TMOUT").stdout(Stdio::null()).stderr(Stdio::null());
        let argv = ["/bin/sh", "-c", SCRIPT, "witness", &group.to_string()].map(OsString::from);
        // The gate unblocks SIGTERM.
        let (gate, process) = Gate::spawn(command, &argv, false)?;
        gate.open(theirs.as_fd())?;
        Ok(Self { process, socket })
    }

    /// Wait until the shell runs, or is known not to.
    pub async fn started(&mut self) {
        let _ = self.socket.read_u8().await;
    }

    /// While any process has this open, the group is not killed.
    pub fn lifeline(&self) -> io::Result<OwnedFd> {
        self.socket.as_fd().try_clone_to_owned()
    }

    pub fn has_died_of(&self, signal: Signal) -> bool {
        self.process.status().and_then(|status| status.signal()) == Some(signal as i32)
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.process.dismiss();
    }
}
