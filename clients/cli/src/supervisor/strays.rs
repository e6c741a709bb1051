//! Steps of a command that have made a process group of their own, as `timeout` and the jobs of a shell do.
//!
//! Their parents may be dead, so they are known by a variable that they have inherited. Only Linux shows it. Who has also
//! left the session is a daemon, and is meant to stay.

use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};

use super::lease::now;

/// The name of the variable. Each command has another, so that the command of a command carries both.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark(pub u128);

impl Mark {
    pub fn new() -> Self {
        Self(now().as_nanos() << 32 | u128::from(std::process::id()))
    }

    pub fn variable(self) -> String {
        format!("_SUPERVISED_{:X}", self.0)
    }

    /// Kill all in our session who carry it. Answers whether there was any: it may just have started another.
    pub fn kill(self) -> bool {
        // In a /proc of another namespace the numbers mean other processes.
        if !std::fs::read_link("/proc/self").is_ok_and(|us| us == Path::new(&Pid::this().to_string())) {
            return false;
        }
        let (session, entry) = (getsid(None), format!("{}=1", self.variable()));
        let carries_it = |pid: &Pid| {
            let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            environment.split(|byte| *byte == 0).any(|found| found == entry.as_bytes())
        };
        let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let all = all.filter_map(|folder| folder.file_name().to_str()?.parse().ok().map(Pid::from_raw));
        let marked = all.filter(|pid| getsid(Some(*pid)) == session).filter(carries_it);
        marked.filter(|pid| kill(*pid, Signal::SIGKILL).is_ok()).count() > 0
    }

    /// The same until none is found, but not for ever: a process may be stuck in the kernel.
    pub fn kill_all(self) {
        let _ = (0..10).all(|_| self.kill());
    }
}
