//! Starts, pauses and kills the worker processes, and reads their reports.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use coracle_examples::{Signal, signal};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Silence for this long means that something hangs. It is much longer than a TTL plus an election.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A line of a worker's output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkerReport {
    /// The lock is granted with this token.
    Holds(u64),
    /// The first line is in the file.
    Began(u64),
    /// The section is complete and the lock is released.
    Finished(u64),
    RefusedByFile {
        late: u64,
        seen: u64,
    },
    RefusedByStore {
        late: u64,
        reason: String,
    },
    /// The process has exited.
    Gone,
}

impl WorkerReport {
    fn parse(line: &str) -> Option<Self> {
        let (word, rest) = line.split_once(' ')?;
        Some(match word {
            "holds" => Self::Holds(rest.parse().ok()?),
            "began" => Self::Began(rest.parse().ok()?),
            "finished" => Self::Finished(rest.parse().ok()?),
            "refused-by-file" => {
                let (late, seen) = rest.split_once(' ')?;
                Self::RefusedByFile { late: late.parse().ok()?, seen: seen.parse().ok()? }
            }
            "refused-by-store" => {
                let (late, reason) = rest.split_once(' ')?;
                Self::RefusedByStore { late: late.parse().ok()?, reason: reason.to_owned() }
            }
            _ => return None,
        })
    }
}

pub struct LockWorkers {
    urls: String,
    file: SocketAddr,
    /// The workers by number. A killed worker's slot is empty until it is replaced.
    workers: Vec<Option<Child>>,
    heard: UnboundedReceiver<(usize, WorkerReport)>,
    tell: UnboundedSender<(usize, WorkerReport)>,
    /// The worker that reports holding the lock, and its fencing token.
    holding: BTreeMap<usize, u64>,
    finished: BTreeSet<u64>,
    /// Tokens whose holder was killed or paused: their sections may lack an end.
    pub interrupted: BTreeSet<u64>,
}

impl LockWorkers {
    pub fn start(count: usize, urls: &str, file: SocketAddr) -> Result<Self> {
        let (tell, heard) = unbounded_channel();
        let mut crew = Self {
            urls: urls.to_owned(),
            file,
            workers: (0..count).map(|_| None).collect(),
            heard,
            tell,
            holding: BTreeMap::new(),
            finished: BTreeSet::new(),
            interrupted: BTreeSet::new(),
        };
        for number in 0..count {
            crew.replace(number)?;
        }
        Ok(crew)
    }

    /// Starts a worker in an empty slot.
    pub fn replace(&mut self, number: usize) -> Result<()> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(["worker", "--name", &format!("worker-{number}"), "--file", &self.file.to_string()])
            .env("CORACLE_URL", &self.urls)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start a worker")?;
        let lines = BufReader::new(child.stdout.take().context("no stdout")?).lines();
        let sender = self.tell.clone();
        std::thread::spawn(move || {
            for report in lines.map_while(Result::ok).filter_map(|line| WorkerReport::parse(&line)) {
                let _ = sender.send((number, report));
            }
            let _ = sender.send((number, WorkerReport::Gone));
        });
        self.workers[number] = Some(child);
        Ok(())
    }

    /// Returns the next report of any worker.
    pub async fn next(&mut self) -> Result<(usize, WorkerReport)> {
        let received = tokio::time::timeout(SILENCE_MAX, self.heard.recv()).await;
        let (number, report) =
            received.context("no worker reported anything for 30 s")?.context("no workers")?;

        match report {
            WorkerReport::Holds(token) | WorkerReport::Began(token) => {
                self.holding.insert(number, token);
            }
            WorkerReport::Finished(token) => {
                self.holding.remove(&number);
                self.finished.insert(token);
            }
            WorkerReport::RefusedByFile { .. } => {}
            WorkerReport::RefusedByStore { .. } => drop(self.holding.remove(&number)),
            WorkerReport::Gone if self.workers[number].is_some() => {
                bail!("worker {number} exited unexpectedly")
            }
            WorkerReport::Gone => self.interrupted.extend(self.holding.remove(&number)),
        }
        Ok((number, report))
    }

    /// Waits for a worker to begin a section, and returns its number and fencing token.
    pub async fn next_holder(&mut self) -> Result<(usize, u64)> {
        self.next_holder_above(0).await
    }

    /// Waits for a worker to begin a section with a fencing token above `token`.
    pub async fn next_holder_above(&mut self, token: u64) -> Result<(usize, u64)> {
        // Old news are no use: whoever began before may be done by now.
        loop {
            if let (number, WorkerReport::Began(newer)) = self.next().await?
                && newer > token
                && self.heard.is_empty()
            {
                return Ok((number, newer));
            }
        }
    }

    /// Kills a worker with SIGKILL.
    pub fn kill(&mut self, number: usize) -> Result<()> {
        let mut child = self.workers[number].take().context("no such worker")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Pauses a worker with SIGSTOP.
    pub fn pause(&mut self, number: usize, token: u64) -> Result<()> {
        self.interrupted.insert(token);
        self.send(number, Signal::STOP)
    }

    /// Resumes a worker with SIGCONT.
    pub fn resume(&mut self, number: usize) -> Result<()> {
        self.send(number, Signal::CONT)
    }

    fn send(&self, number: usize, what: Signal) -> Result<()> {
        signal(self.workers[number].as_ref().context("no such worker")?, what)
    }

    /// Whether the hold with this token finished undisturbed.
    pub fn has_finished(&self, token: u64) -> bool {
        self.finished.contains(&token)
    }

    pub fn finished(&self) -> usize {
        self.finished.len()
    }

    pub fn last_finished(&self) -> u64 {
        self.finished.last().copied().unwrap_or(0)
    }

    /// Kills all workers and reads their remaining reports.
    pub async fn stop(&mut self) -> Result<()> {
        let running: Vec<usize> = (0..self.workers.len()).filter(|n| self.workers[*n].is_some()).collect();
        for number in &running {
            self.kill(*number)?;
        }
        let mut gone = 0;
        while gone < running.len() {
            gone += usize::from(self.next().await?.1 == WorkerReport::Gone);
        }
        Ok(())
    }
}

impl Drop for LockWorkers {
    fn drop(&mut self) {
        for child in self.workers.iter_mut().flatten() {
            // Best effort: there is nobody left to tell.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
