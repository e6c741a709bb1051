//! Starts a real node for a test.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = coracle_client::testing::TestNode::start()?;
//! node.client()?.kv().put("a", "1").await?;
//! # Ok(()) }
//! ```

use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, Stdio};

#[doc(hidden)]
pub use crate::clock::use_runtime_clock;
use crate::{Coracle, Error};

/// A single node on free loopback ports, with a temporary data directory. It stops and removes its data when this
/// value is dropped, or when the test's process dies.
#[derive(Debug)]
pub struct TestNode {
    process: Child,
    url: String,
}

/// The line that the node prints when it is ready.
#[derive(serde::Deserialize)]
struct Ready {
    url: String,
}

impl TestNode {
    /// Starts the program in `CORACLE_BIN`, or else `coracle` on the `PATH`, and blocks until the node is ready. The
    /// node inherits no other `CORACLE_*` variable.
    ///
    /// # Errors
    /// Fails if the program cannot be run, or exits before it is ready.
    pub fn start() -> io::Result<Self> {
        let program = std::env::var_os("CORACLE_BIN").filter(|path| !path.is_empty());
        let program = program.unwrap_or_else(|| "coracle".into());
        let failed = |error: io::Error| {
            let advice = "set CORACLE_BIN to the path of coracle";
            let program = program.display();
            io::Error::new(
                error.kind(),
                format!("cannot start a test node: {error}; {advice} program={program}"),
            )
        };

        let mut command = Command::new(&program);
        command.args(["dev", "--fixture"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        // Ctrl-C must reach only the test, which may still need the node to clean up.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"CORACLE_"))
        {
            command.env_remove(name);
        }

        let mut node = Self { process: command.spawn().map_err(failed)?, url: String::new() };
        node.url = node.read_url().map_err(failed)?;
        Ok(node)
    }

    fn read_url(&mut self) -> io::Result<String> {
        let line = self.process.stdout.as_mut().and_then(|stdout| BufReader::new(stdout).lines().next());
        let line = line.ok_or_else(|| io::Error::other("it exited before it was ready"))??;
        Ok(serde_json::from_str::<Ready>(&line)?.url)
    }

    /// Returns the node's base URL, such as `http://127.0.0.1:41234`.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Creates a client of this node.
    ///
    /// # Errors
    /// See [`crate::Builder::build`].
    pub fn client(&self) -> Result<Coracle, Error> {
        Coracle::builder().endpoints([&self.url]).build()
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        // `wait` first closes the node's stdin, which makes it stop.
        let _ = self.process.wait();
    }
}
