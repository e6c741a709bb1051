//! Drives an interactive bash through a pseudo-terminal.

use std::fs::File;
use std::io::{Read, Write};

use coracle_test_support::{skip, wait};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};

use super::fixture::{Process, Scene};

pub const CTRL_C: &str = "\x03";
pub const CTRL_Z: &str = "\x1a";

pub struct Shell {
    terminal: Option<File>,
    screen: String,
    /// How much of the screen output has already been matched.
    seen: usize,
    _bash: Process,
}

impl Shell {
    /// Reports a skipped test and returns `None` if a tool is missing.
    pub async fn open(fixture: &Scene) -> Option<Self> {
        if fixture.start("setsid --wait bash -c true").code().await != Some(0) {
            skip::missing("bash and setsid");
            return None;
        }
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let terminal = openpt(flags).expect("a terminal");
        unlockpt(&terminal).expect("unlocked");
        fcntl_setfl(&terminal, OFlags::NONBLOCK).expect("not blocking");
        let mut bash =
            fixture.command("exec setsid --ctty env PS1=prompt: bash --norc --noediting -i -b >&0 2>&0");
        bash.env("HISTFILE", "").env("LC_ALL", "C");
        bash.stdin(ioctl_tiocgptpeer(&terminal, flags).expect("its other end"));
        let mut shell = Self {
            terminal: Some(terminal.into()),
            screen: String::new(),
            seen: 0,
            _bash: Process::of(&mut bash),
        };
        shell.shows("prompt:").await;
        Some(shell)
    }

    pub fn keys(&mut self, keys: &str) {
        self.terminal.as_ref().expect("open").write_all(keys.as_bytes()).expect("typed");
    }

    /// Waits for `text` to appear after the previous match.
    pub async fn shows(&mut self, text: &str) {
        wait::until_mut(&format!("the screen shows {text:?}"), async || {
            let mut more = Vec::new();
            let _ = self.terminal.as_ref().expect("open").read_to_end(&mut more);
            self.screen.push_str(&String::from_utf8_lossy(&more));
            self.screen[self.seen..].find(text).inspect(|at| self.seen += at + text.len()).is_some()
        })
        .await;
    }

    pub fn screen(&self) -> &str {
        &self.screen
    }

    /// Closes the terminal.
    pub fn hang_up(&mut self) {
        self.terminal = None;
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the screen\n{}", self.screen);
        }
    }
}
