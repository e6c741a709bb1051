//! A simulated terminal: a shell that accepts commands and Ctrl-C.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use coracle_test_support::wait;
use rustix::process::{Pid, Signal, kill_process_group};

pub struct Terminal {
    shell: Child,
    /// The shell's input, or `None` once it is closed.
    keys: Option<ChildStdin>,
    /// Where the output of the commands goes.
    prints: PathBuf,
    typed: usize,
}

/// A submitted command. It starts once the earlier ones have finished.
pub struct RunningCommand {
    prints: PathBuf,
    number: usize,
}

impl Terminal {
    /// Starts a shell in `folder` with only the given environment.
    pub fn open(folder: &Path, prints: PathBuf, environment: &[(&str, String)]) -> Self {
        std::fs::create_dir_all(&prints).expect("a folder");
        // A shell cannot trap Ctrl-C if whoever started these tests has it ignored, as background jobs of a script have.
        let mut shell = Command::new("env")
            .args(["--default-signal=INT", "bash"])
            .args(["--noprofile", "--norc", "-s"])
            .current_dir(folder)
            .env_clear()
            .envs(environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .expect("bash");
        let mut keys = shell.stdin.take().expect("piped");
        // Ctrl-C ends what runs, not the shell.
        keys.write_all(b"trap : INT\n").expect("the shell reads");
        Self { shell, keys: Some(keys), prints, typed: 0 }
    }

    pub fn enter(&mut self, command: &str) -> RunningCommand {
        self.typed += 1;
        let running = RunningCommand { prints: self.prints.clone(), number: self.typed };
        let [out, err, code] = ["out", "err", "code"].map(|end| running.file(end).display().to_string());
        let line = format!("{{ {command}\n}} </dev/null >{out} 2>{err}\necho $? >{code}\n");
        self.keys.as_mut().expect("open").write_all(line.as_bytes()).expect("the shell reads");
        running
    }

    /// Interrupts the running command, as Ctrl-C does.
    pub fn interrupt(&self) {
        self.signal(Signal::INT);
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = Pid::from_raw(self.shell.id().cast_signed()) {
            // There may be nobody left.
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.keys = None;
        self.interrupt();
        // A cluster that is stopped hands over and drains.
        _ = wait::try_blocking(Duration::from_secs(15), || !matches!(self.shell.try_wait(), Ok(None)));
        self.signal(Signal::KILL);
        let _ = self.shell.wait();
    }
}

impl RunningCommand {
    fn file(&self, end: &str) -> PathBuf {
        self.prints.join(format!("{}.{end}", self.number))
    }

    fn text(&self, end: &str) -> Option<String> {
        std::fs::read(self.file(end)).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    pub fn begun(&self) -> bool {
        self.file("err").exists()
    }

    /// The exit code.
    pub fn ended(&self) -> Option<i32> {
        self.text("code")?.trim_end().parse().ok()
    }

    /// Standard output, then standard error.
    pub fn said(&self) -> (String, String) {
        (self.text("out").unwrap_or_default(), self.text("err").unwrap_or_default())
    }
}
