//! Helpers to run third-party programs, and a minimal HTTP client and server.

use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::Signal;

/// A child process that is stopped when this value is dropped.
pub struct Process {
    pub name: String,
    child: Child,
}

impl Process {
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn start(name: &str, command: &mut Command) -> Result<Self> {
        let child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        Ok(Self { name: name.to_owned(), child })
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        crate::signal(&self.child, signal)
    }

    /// Waits for the process to exit.
    ///
    /// # Errors
    /// Fails if it does not exit in time.
    pub async fn ended(&mut self, time_limit: Duration) -> Result<std::process::ExitStatus> {
        let end = Instant::now() + time_limit;
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status);
            }
            if Instant::now() > end {
                bail!("{} has not exited after {time_limit:?}", self.name);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Best effort: there is nobody left to tell.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Finds an installed program by name.
///
/// # Errors
/// Fails if it is not installed. The error says how to install it.
pub fn installed(program: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain([PathBuf::from("/usr/sbin")])
        .map(|folder| folder.join(program))
        .find(|file| file.is_file())
        .with_context(|| {
            format!("{program} is not installed: apt-get install --no-install-recommends {program}")
        })
}

/// Sends a `GET` on a new connection and returns the status and the body.
///
/// # Errors
/// Fails if there is no response within two seconds, or if the response is not HTTP.
pub async fn get(port: u16, path: &str) -> Result<(u16, String)> {
    let querying = async {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    let answer =
        tokio::time::timeout(Duration::from_secs(2), querying).await.context("the request timed out")??;
    let answer = String::from_utf8_lossy(&answer).into_owned();
    let (head, body) = answer.split_once("\r\n\r\n").context("not an HTTP response")?;
    let status = head.split(' ').nth(1).and_then(|word| word.parse().ok()).context("no HTTP status")?;
    Ok((status, body.to_owned()))
}

/// Responds to every request on the port with `body`, forever.
///
/// # Errors
/// Fails if the port is in use.
pub async fn serve(port: u16, body: impl Fn() -> String) -> Result<()> {
    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        let body = body();
        tokio::spawn(async move {
            let mut request = Vec::new();
            let mut chunk = [0; 1024];
            while !request.windows(4).any(|end| end == b"\r\n\r\n") {
                match stream.read(&mut chunk).await {
                    Ok(read) if read > 0 => request.extend_from_slice(&chunk[..read]),
                    _ => return,
                }
            }

            let length = body.len();
            let answer = format!(
                "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: {length}\r\n\
                 Connection: close\r\n\r\n{body}"
            );
            // A caller that went away is none any more.
            let _ = stream.write_all(answer.as_bytes()).await;
        });
    }
}
