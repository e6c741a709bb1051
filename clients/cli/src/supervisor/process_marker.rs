//! Finds and kills a command's descendants that have their own process group, such as `timeout` and shell jobs.
//!
//! Their parents may have exited, so they are identified by an inherited environment variable, which only Linux
//! exposes. A process that has also left the Unix session is a daemon, and is left running.

use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};

use super::lease::now;

/// Determines the variable's name. It is unique to each command, so a nested supervised command carries both markers.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProcessMarker(pub u128);

impl ProcessMarker {
    pub fn new() -> Self {
        Self(now().as_nanos() << 32 | u128::from(std::process::id()))
    }

    pub fn variable(self) -> String {
        format!("_SUPERVISED_{:X}", self.0)
    }

    /// Kills all marked processes in this Unix session. Returns whether there were any; they may have just started
    /// others.
    pub fn kill(self) -> bool {
        // If /proc belongs to another PID namespace, its process IDs refer to different processes.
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

    /// Repeats [`Self::kill`] until no marked process is found, at most 10 times: a process may be stuck in the kernel.
    pub fn kill_all(self) {
        let _ = (0..10).all(|_| self.kill());
    }
}
