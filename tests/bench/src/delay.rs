//! Slows down the network or the disks of a cluster, in the same way for every service.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};

pub const ROUND_TRIP: Duration = Duration::from_millis(20);
pub const FSYNC: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    /// Members are [`ROUND_TRIP`] apart. Clients are not delayed.
    Network,
    /// Each fsync takes [`FSYNC`] longer.
    Disk,
}

/// Runs `program` under strace. With `-D`, the child process is the program itself.
pub fn with_slow_fsync(program: &Path) -> Command {
    let mut command = Command::new("strace");
    // strace stops a thread at every system call until its first traced one. Rust and Go threads begin with `sigaltstack`.
    command.args(["-D", "-f", "--seccomp-bpf", "-o", "/dev/null", "--trace=fsync,fdatasync,sigaltstack"]);
    command.arg(format!("--inject=fsync,fdatasync:delay_exit={}", FSYNC.as_micros())).arg(program);
    command
}

/// Forwards connections to a loopback port, with half of [`ROUND_TRIP`] in each direction.
pub async fn proxy(listener: TcpListener, port: u16) {
    while let Ok((mut near, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut far = TcpStream::connect(("127.0.0.1", port)).await?;
            near.set_nodelay(true)?;
            far.set_nodelay(true)?;
            let near = near.split();
            let far = far.split();
            tokio::try_join!(copy_later(near.0, far.1), copy_later(far.0, near.1))
        });
    }
}

/// Keeps reading while earlier bytes wait, so that their delays overlap.
async fn copy_later(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
    let (sender, mut in_transit) = tokio::sync::mpsc::channel(1024);
    let read = async move {
        let mut buffer = vec![0; 64 << 10];
        while let length @ 1.. = from.read(&mut buffer).await? {
            let chunk = (Instant::now() + ROUND_TRIP / 2, buffer[..length].to_vec());
            sender.send(chunk).await.map_err(io::Error::other)?;
        }
        Ok(())
    };
    let write = async {
        while let Some((due, bytes)) = in_transit.recv().await {
            // Tokio's timer would add about a millisecond in each direction.
            let wait = move || std::thread::sleep(Instant::saturating_duration_since(&due, Instant::now()));
            tokio::task::spawn_blocking(wait).await?;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
