//! The first moments of a command: this program, which waits until all is prepared and then becomes the command.
//!
//! The standard library runs no safe code between fork and exec, hence this step. Its standard input is a socket. The
//! word to go brings the command's real input with it.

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

use super::children::Child;
use super::signals;
use crate::exit::{CLAIM_LOST, Failure, NO_SUCH_COMMAND, NOT_EXECUTABLE};

/// The supervisor's side.
pub(super) struct Gate(UnixStream);

impl Gate {
    /// Start `this_program`, which has the command's environment and outputs, and let it wait.
    pub fn spawn(
        mut this_program: std::process::Command,
        argv: &[OsString],
        is_leased: bool,
    ) -> io::Result<(Self, Child)> {
        let (ours, theirs) = UnixStream::pair()?;
        this_program.arg("__exec").args(is_leased.then_some("--leased")).arg("--").args(argv);
        this_program.stdin(OwnedFd::from(theirs));
        Ok((Self(ours), Child::spawn(this_program)?))
    }

    /// Let the command begin, with this standard input.
    pub fn open(self, input: BorrowedFd) -> io::Result<()> {
        let input = [input];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&input));
        match sendmsg(&self.0, &[IoSlice::new(&[0])], &mut control, SendFlags::empty()) {
            // If it was killed while it waited, that is how the command ends.
            Ok(_) | Err(rustix::io::Errno::PIPE) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// `__exec [--leased] -- CMD...`
#[derive(Debug, clap::Parser)]
pub struct Args {
    /// Die with the supervisor, even if the watchdog is killed in the same moment.
    #[arg(long)]
    leased: bool,
    #[arg(required = true, last = true)]
    command: Vec<OsString>,
}

/// Turn this process into the command. Comes back only with a failure.
pub fn run(args: &Args) -> Result<(), Failure> {
    let Some((program, arguments)) = args.command.split_first() else {
        return Err(Failure::Usage("no command".into()));
    };
    if args.leased {
        #[cfg(target_os = "linux")]
        let _ = nix::sys::prctl::set_pdeathsig(Signal::SIGKILL);
    }
    reset_signals()?;
    let gate = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let Some(input) = wait_for_input(&gate)? else { return Err(Failure::Exit(CLAIM_LOST)) };
    let error = std::process::Command::new(program).args(arguments).stdin(input).exec();
    let is_missing = error.kind() == io::ErrorKind::NotFound;
    let reason =
        is_missing.then(|| missing_interpreter(program)).flatten().unwrap_or_else(|| error.to_string());
    say!("coracle: cannot execute {}: {reason}", program.display());
    Err(Failure::Exit(if is_missing { NO_SUCH_COMMAND } else { NOT_EXECUTABLE }))
}

/// The kernel says of a script that it is not there if its interpreter is not.
fn missing_interpreter(program: &std::ffi::OsStr) -> Option<String> {
    let script = std::fs::File::open(program).ok().filter(|_| program.as_encoded_bytes().contains(&b'/'))?;
    let mut line = String::new();
    io::BufRead::read_line(&mut io::BufReader::new(io::Read::take(script, 256)), &mut line).ok()?;
    let interpreter = line.strip_prefix("#!")?.split_whitespace().next()?;
    Some(if line.ends_with("\r\n") {
        "its lines end as on Windows (CRLF): save it with LF".to_owned()
    } else {
        format!("its interpreter {interpreter} is not there")
    })
}

/// `None` if the supervisor is gone.
fn wait_for_input(gate: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(gate, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;
    let Some(RecvAncillaryMessage::ScmRights(mut sent)) = control.drain().next() else { return Ok(None) };
    // Unlike what was received, a copy is closed by exec.
    sent.next().map(|input| input.try_clone()).transpose()
}

/// Restores the default action of SIGTERM, which stops the command, and of the signals by which it asks for the terminal. Shells
/// ignore the latter for `$(…)`.
fn reset_signals() -> io::Result<()> {
    use Signal::{SIGTERM, SIGTTIN, SIGTTOU};
    SigSet::empty().thread_set_mask()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _entered = runtime.enter();
    for signal in &signals::ignored() {
        if matches!(signal, SIGTERM | SIGTTIN | SIGTTOU) {
            // Exec keeps "ignore", but turns a handler into the default.
            drop(tokio::signal::unix::signal((signal as i32).into())?);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    /// It was said that there is no such file, of one that is there.
    #[test]
    fn a_script_that_cannot_begin_says_why() {
        let script = tempfile::NamedTempFile::new().unwrap();
        for (text, cause) in
            [("#!/bin/sh\r\ntrue\r\n", "CRLF"), ("#! /no/python -u\n", "/no/python is not there")]
        {
            std::fs::write(&script, text).unwrap();
            assert!(super::missing_interpreter(script.path().as_os_str()).unwrap().contains(cause));
        }
    }
}
