//! Copies a command's standard error to the supervisor's, and keeps its last line.

use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::process::Command;

use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::children::ChildProcess;
use super::last_line::LastLine;

/// The capacity of a pipe. Reading all of it at once keeps the lines of concurrent commands apart.
const CHUNK_BYTES: usize = 64 * 1024;

/// The copying of one command's standard error. A slow reader holds back the command, but not its supervision.
pub struct ErrorRelay {
    /// Dropped when the command has exited.
    running: oneshot::Sender<()>,
    task: JoinHandle<Option<String>>,
}

impl ErrorRelay {
    /// Also returns the pipe for the command to write to.
    pub(super) fn start() -> io::Result<(Self, OwnedFd)> {
        let (writer, reader) = pipe::pipe()?;
        let (running, exited) = oneshot::channel();
        let task = tokio::spawn(relay(reader, exited));
        Ok((Self { running, task }, writer.into_blocking_fd()?))
    }

    /// Waits until the output of the exited command is copied, and returns its last line that is not blank.
    pub async fn finish(self) -> Option<String> {
        drop(self.running);
        self.task.await.ok().flatten()
    }
}

async fn relay(mut reader: pipe::Receiver, mut exited: oneshot::Receiver<()>) -> Option<String> {
    let mut last_line = LastLine::default();
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        tokio::select! {
            biased;
            _ = &mut exited => break,
            read = reader.read_buf(&mut chunk) => if !matches!(read, Ok(1..)) {
                return last_line.text();
            },
        }
        last_line.push(&chunk);
        copy(chunk).await;
    }

    // Read only what is in the pipe already, because a background process may keep it open.
    let unread = rustix::io::ioctl_fionread(&reader).unwrap_or(0);
    let mut rest = Vec::new();
    let _ = (&mut reader).take(unread).read_to_end(&mut rest).await;
    last_line.push(&rest);

    let mut next = [0_u8];
    let probed = rustix::io::read(&reader, &mut next);
    rest.extend(&next[..probed.unwrap_or(0)]);
    copy(rest).await;

    if probed != Ok(0)
        && let Err(error) = hand_over(reader)
    {
        report!(
            "coracle: cannot run cat for the error output of the command's background processes: {error}"
        );
    }
    last_line.text()
}

async fn copy(chunk: Vec<u8>) {
    if !chunk.is_empty() {
        // The command continues if nothing reads the supervisor's standard error.
        let _ = tokio::task::spawn_blocking(move || io::stderr().write_all(&chunk)).await;
    }
}

/// Leaves the pipe to a process that lives as long as its writers, which would otherwise get SIGPIPE after the
/// supervisor's exit.
fn hand_over(reader: pipe::Receiver) -> io::Result<()> {
    let mut cat = Command::new("/bin/sh");
    cat.args(["-c", "command -p cat"]).stdin(reader.into_blocking_fd()?).stdout(io::stderr());
    ChildProcess::spawn(cat).map(drop)
}
