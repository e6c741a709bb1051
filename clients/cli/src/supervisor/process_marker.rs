//! Finds and kills a command's descendants that have left its process group, such as `timeout`, shell jobs and daemons.
//!
//! Their parents may have exited, and so may the supervisor. They are therefore identified by what they inherit, which
//! only Linux exposes: an environment variable and, under a lease, the value of a resource limit. The limit survives
//! `env -i`. The variable survives a nested supervised command, which replaces the limit.

use std::collections::BTreeSet;
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::lease::now;
use super::watchdog;

/// The start of the line in `/proc/PID/limits` for `RLIMIT_LOCKS`, a limit that Linux does not enforce.
pub(super) const LIMIT_LABEL: &str = "Max file locks";

/// Identifies the descendants of one command.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProcessMarker {
    /// Unique to the command.
    pub id: u64,
    /// Whether the command has a lease. If not, processes that have left the Unix session are left running.
    pub is_leased: bool,
}

impl ProcessMarker {
    pub fn new() -> Self {
        // A process ID has at most 22 bits. The highest bit is clear, because some programs read limits as signed.
        let time = u64::try_from(now().as_nanos() % (1 << 40)).unwrap_or_default();
        Self { id: (1 << 62) | (time << 22) | u64::from(std::process::id()), is_leased: false }
    }

    pub fn variable(self) -> String {
        format!("_SUPERVISED_{:X}", self.id)
    }

    /// Returns the marked processes that are running, and have not left this Unix session.
    pub fn attached_processes(self) -> Vec<i32> {
        let found = Self { is_leased: false, ..self }.find();
        found.iter().filter(|process| !process.is_zombie).map(|process| process.pid.as_raw()).collect()
    }

    /// Kills all marked processes. Returns whether there were any; they may have just started others.
    pub fn kill(self) -> bool {
        let mut is_any_left = false;
        for process in self.find() {
            // The watchdog of a nested command exits by itself, after it has killed that command's descendants.
            let signal = (!process.is_watchdog()).then_some(Signal::SIGKILL);
            is_any_left |= kill(process.pid, signal).is_ok() && !process.is_zombie;
        }
        is_any_left
    }

    /// Repeats [`Self::kill`] until no marked process is found, at most 10 times: a process may be stuck in the kernel.
    pub fn kill_all(self) {
        let _ = (0..10).all(|_| self.kill());
    }

    /// Returns the marked processes and their descendants.
    fn find(self) -> Vec<Process> {
        let Some(this) = Process::read(Pid::this()).filter(|_| can_inspect_processes()) else {
            return Vec::new();
        };
        let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let all = all.filter_map(|folder| folder.file_name().to_str()?.parse().ok().map(Pid::from_raw));
        // The supervisor and the watchdog both start before the command does.
        let candidates = all.filter_map(Process::read).filter(|process| {
            process.started >= this.started && (self.is_leased || process.session == this.session)
        });
        let (mut found, mut others): (Vec<_>, Vec<_>) = candidates.partition(|process| self.marks(process));
        loop {
            let parents: BTreeSet<Pid> = found.iter().map(|process| process.pid).collect();
            found.extend(others.extract_if(.., |process| parents.contains(&process.parent)));
            if found.len() == parents.len() {
                return found;
            }
        }
    }

    fn marks(self, process: &Process) -> bool {
        let entry = format!("{}=1", self.variable());
        process.lock_limit() == Some(self.id)
            || read(process.pid, "environ").split(|byte| *byte == 0).any(|found| found == entry.as_bytes())
    }
}

/// Marks this process and its future descendants with a marker's ID. This fails silently if the hard limit is lower.
#[cfg(target_os = "linux")]
pub(super) fn set_limit(id: u64) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let _ = setrlimit(Resource::Locks, Rlimit { current: Some(id), ..getrlimit(Resource::Locks) });
}

/// Whether `/proc` exists and belongs to this PID namespace. Otherwise its process IDs refer to different processes.
pub(super) fn can_inspect_processes() -> bool {
    std::fs::read_link("/proc/self").is_ok_and(|us| us == Path::new(&Pid::this().to_string()))
}

/// Returns a file of `/proc/PID`, which is empty if the process is gone or does not allow reading it.
fn read(pid: Pid, file: &str) -> Vec<u8> {
    std::fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

struct Process {
    pid: Pid,
    parent: Pid,
    session: Pid,
    /// The start time, in clock ticks since boot.
    started: u64,
    is_zombie: bool,
}

impl Process {
    fn read(pid: Pid) -> Option<Self> {
        let stat = read(pid, "stat");
        let stat = String::from_utf8_lossy(&stat);
        // The fields after the name, which can contain spaces and parentheses. See proc_pid_stat(5).
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let pid_at = |index: usize| fields.get(index)?.parse().ok().map(Pid::from_raw);
        Some(Self {
            pid,
            parent: pid_at(1)?,
            session: pid_at(3)?,
            started: fields.get(19)?.parse().ok()?,
            is_zombie: fields.first() == Some(&"Z"),
        })
    }

    fn lock_limit(&self) -> Option<u64> {
        let limits = String::from_utf8(read(self.pid, "limits")).ok()?;
        limits
            .lines()
            .find_map(|line| line.strip_prefix(LIMIT_LABEL))?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    }

    fn is_watchdog(&self) -> bool {
        read(self.pid, "cmdline").split(|byte| *byte == 0).nth(1) == Some(watchdog::SUBCOMMAND.as_bytes())
    }
}
