//! Delays the start of a command until its supervision is set up.
//!
//! The standard library cannot run safe code between fork and exec. So the child first runs this program again, as
//! `__exec`, with a socket as its standard input. It waits for the supervisor to send the command's real standard input
//! over that socket, and then execs the command.

use std::ffi::OsString;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;

use nix::sys::signal::{SigSet, Signal};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};

use super::children::ChildProcess;
use super::signals;
use crate::support::exit::{CLAIM_LOST, Failure, NO_SUCH_COMMAND, NOT_EXECUTABLE};

/// The supervisor's end of the socket on which the child waits.
pub(super) struct ExecGate(UnixStream);

impl ExecGate {
    /// Spawns `this_program`, which has the command's environment and output streams, as a waiting `__exec` process.
    /// `leased` is the marker's ID of a command that has a lease.
    pub fn spawn(
        mut this_program: std::process::Command,
        argv: &[OsString],
        leased: Option<u64>,
    ) -> io::Result<(Self, ChildProcess)> {
        let (ours, theirs) = UnixStream::pair()?;
        this_program.arg("__exec").args(leased.map(|id| format!("--leased={id}"))).arg("--").args(argv);
        this_program.stdin(OwnedFd::from(theirs));
        Ok((Self(ours), ChildProcess::spawn(this_program)?))
    }

    /// Lets the command start, with `input` as its standard input.
    pub fn open(self, input: BorrowedFd) -> io::Result<()> {
        let input = [input];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&input));
        match sendmsg(&self.0, &[IoSlice::new(&[0])], &mut control, SendFlags::empty()) {
            // If the child was killed while waiting, that is reported as the command's exit status.
            Ok(_) | Err(rustix::io::Errno::PIPE) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// The arguments of `__exec [--leased=MARK] -- CMD...`.
#[derive(Debug, clap::Parser)]
pub struct Args {
    /// Mark all descendants with this ID. Also die when the supervisor dies, even if the watchdog is killed with it.
    #[arg(long)]
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux can do either"))]
    leased: Option<u64>,
    #[arg(required = true, last = true)]
    command: Vec<OsString>,
}

/// Waits for the supervisor, then replaces this process with the command. Returns only on failure.
pub fn run(args: &Args) -> Result<(), Failure> {
    let Some((program, arguments)) = args.command.split_first() else {
        return Err(Failure::Usage("no command".into()));
    };
    #[cfg(target_os = "linux")]
    if let Some(id) = args.leased {
        super::process_marker::set_limit(id);
        let _ = nix::sys::prctl::set_pdeathsig(Signal::SIGKILL);
    }
    reset_signals()?;
    let gate = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let Some(input) = wait_for_input(&gate)? else { return Err(Failure::Exit(CLAIM_LOST)) };
    let error = std::process::Command::new(program).args(arguments).stdin(input).exec();
    let is_missing = error.kind() == io::ErrorKind::NotFound;
    let reason =
        is_missing.then(|| missing_interpreter(program)).flatten().unwrap_or_else(|| error.to_string());
    report!("coracle: cannot execute {}: {reason}", program.display());
    Err(Failure::Exit(if is_missing { NO_SUCH_COMMAND } else { NOT_EXECUTABLE }))
}

/// Explains a "not found" error for a script that exists. The kernel also returns it if the interpreter is missing.
fn missing_interpreter(program: &std::ffi::OsStr) -> Option<String> {
    let script = std::fs::File::open(program).ok().filter(|_| program.as_encoded_bytes().contains(&b'/'))?;
    let mut line = String::new();
    io::BufRead::read_line(&mut io::BufReader::new(io::Read::take(script, 256)), &mut line).ok()?;
    let interpreter = line.strip_prefix("#!")?.split_whitespace().next()?;
    Some(if line.ends_with("\r\n") {
        "it has Windows line endings (CRLF): save it with LF".to_owned()
    } else {
        format!("its interpreter {interpreter} does not exist")
    })
}

/// Receives the command's standard input. Returns `None` if the supervisor has died.
fn wait_for_input(gate: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(gate, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;
    let Some(RecvAncillaryMessage::ScmRights(mut sent)) = control.drain().next() else { return Ok(None) };
    // Unlike the received descriptor, a clone is closed on exec.
    sent.next().map(|input| input.try_clone()).transpose()
}

/// Restores the default action of SIGTERM, which stops the command, and of SIGTTIN and SIGTTOU, by which it requests
/// the terminal. Shells ignore the latter two inside `$(…)`.
fn reset_signals() -> io::Result<()> {
    use Signal::{SIGTERM, SIGTTIN, SIGTTOU};
    SigSet::empty().thread_set_mask()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _entered = runtime.enter();
    for signal in &signals::ignored() {
        if matches!(signal, SIGTERM | SIGTTIN | SIGTTOU) {
            // An ignored signal stays ignored across exec, but a handled one is reset to its default action.
            drop(tokio::signal::unix::signal((signal as i32).into())?);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    /// Regression test: the error used to be "no such file" for a script that exists.
    #[test]
    fn missing_interpreter_is_explained() {
        let script = tempfile::NamedTempFile::new().unwrap();
        for (text, cause) in
            [("#!/bin/sh\r\ntrue\r\n", "CRLF"), ("#! /no/python -u\n", "/no/python does not exist")]
        {
            std::fs::write(&script, text).unwrap();
            assert!(super::missing_interpreter(script.path().as_os_str()).unwrap().contains(cause));
        }
    }
}
