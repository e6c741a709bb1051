//! Runs shell scripts against a server of their own.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, Command};

use tempfile::TempDir;

pub struct Shell {
    server: Child,
    address: String,
    directory: TempDir,
}

impl Shell {
    pub fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (server, address) = crate::fixture::start(directory.path());
        Self { server, address, directory }
    }

    /// Prepares a script, which runs in a temporary directory. It calls the program as `c` or `"$BIN"`.
    pub fn command(&self, script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(format!("c() {{ \"$BIN\" \"$@\"; }}; exec 2>&1; {script}"));
        command
            .env("BIN", env!("CARGO_BIN_EXE_coracle"))
            .env("CORACLE_URL", format!("http://{}", self.address));
        command.current_dir(self.directory.path());
        command
    }

    /// Returns what a script has printed to both streams.
    pub fn run(&self, script: &str) -> String {
        String::from_utf8(self.command(script).output().unwrap().stdout).unwrap()
    }

    #[track_caller]
    pub fn assert_prints(&self, script: &str, expected: &[&str]) {
        let printed = self.run(script);
        for part in expected {
            assert!(printed.contains(part), "{script}: no {part:?} in {printed}");
        }
    }

    /// Returns the `Coracle-Warning` header of a response.
    pub fn warning(&self, target: &str) -> Option<String> {
        let mut head = self.response_lines(target).take_while(|line| !line.is_empty());
        head.find(|line| line.to_lowercase().starts_with("coracle-warning:"))
    }

    /// Returns how many requests for a route the server has responded to.
    pub fn requests(&self, route: &str) -> u64 {
        let label = format!(r#"route="{route}""#);
        let is_count =
            |line: &String| line.starts_with("coracle_http_requests_total") && line.contains(&label);
        let counts = self.response_lines("/metrics").filter(is_count);
        counts.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
    }

    fn response_lines(&self, target: &str) -> impl Iterator<Item = String> {
        let mut connection = TcpStream::connect(&self.address).unwrap();
        write!(connection, "GET {target} HTTP/1.0\r\nHost: {}\r\n\r\n", self.address).unwrap();
        BufReader::new(connection).lines().map(Result::unwrap)
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // This closes the server's standard input, which stops it.
        let _ = self.server.wait();
    }
}
