//! An archive on a simulated disk, whose writer the test runs step by step.
//!
//! Its tests pause tokio's clock, because a sync gives up once writes have been failing for a few seconds.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;

use coracle_raft::runtime::files::sim::{DataLoss, SimDisk};
use coracle_raft::storage::archive::{Archive, ArchiveOptions, ArchiveWriter};
use coracle_store::{FeatureLevel, Revision, SessionId};
use futures::FutureExt;

use super::history::{History, Write, delete, key_group, put};

pub const OWNER: u64 = 7;
const DIRECTORY: &str = "/data/history";

/// The store's compact revision and tail start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Bounds {
    pub compacted: u64,
    pub end: u64,
}

pub struct Fixture {
    pub disk: SimDisk,
    pub archive: Archive,
    pub writer: ArchiveWriter,
    pub history: History,
    pub bounds: Bounds,
    /// The bounds at the last checkpoint.
    pub durable: Bounds,
    pub owner: u64,
    segment_bytes: u64,
}

fn open(
    disk: &SimDisk,
    owner: u64,
    segment_bytes: u64,
    at: Bounds,
) -> std::io::Result<(Archive, ArchiveWriter)> {
    let compacted = Revision(at.compacted);
    let tail_start = Revision(at.end);
    let options = ArchiveOptions {
        directory: DIRECTORY.into(),
        owner,
        segment_bytes,
        max_backlog_bytes: 16 << 20,
        compacted,
        tail_start,
        key_group,
    };
    let (archive, writer) = Archive::open(Arc::new(disk.clone()), options)?;
    archive.use_format_of(FeatureLevel::NEWEST);
    Ok((archive, writer))
}

/// Returns the path of a segment's file.
pub fn path(segment: u64, extension: &str) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{segment:016}.{extension}"))
}

impl Fixture {
    pub fn new(seed: u64, segment_bytes: u64, history: History) -> Self {
        let disk = SimDisk::new(seed);
        let bounds = Bounds::default();
        let (archive, writer) = open(&disk, OWNER, segment_bytes, bounds).unwrap();
        Self { disk, archive, writer, history, bounds, durable: bounds, owner: OWNER, segment_bytes }
    }

    /// Returns an archive of `count` random changes in many segments, after a checkpoint.
    pub fn with_changes(count: u64) -> Self {
        let mut fixture = Self::new(1, 8 << 10, History::new(1, 0));
        fixture.evict_to(count);
        assert!(fixture.checkpoint());
        fixture
    }

    /// Returns an archive of one sealed segment. It has a block of two changes, a change in two pieces, and a block
    /// of one change.
    pub fn small() -> Self {
        let mut history = History::new(0, 0);
        history.push(vec![put("a", "1")], 1, false);
        history.push(vec![Write { session: Some(SessionId(1)), ..put("a", "2") }], 1, true);
        history.push(vec![put("b", "3"), put("c", "4"), delete("a")], 1, false);
        history.push(vec![put("b", "5")], 1, false);
        let mut fixture = Self::new(0, 1400, history);
        fixture.evict_to(4);
        assert!(fixture.checkpoint());
        fixture.restart(DataLoss::All);
        fixture
    }

    /// Hands the archive the changes up to `upto`.
    pub fn evict_to(&mut self, upto: u64) {
        self.history.extend_to(upto);
        let evicted = self.history.range(self.bounds.end, upto).to_vec();
        self.bounds.end = upto;
        self.archive.advance(evicted, Revision(self.bounds.compacted), Revision(upto));
    }

    pub fn compact(&mut self, upto: u64) {
        self.bounds.compacted = upto;
        self.archive.advance(Vec::new(), Revision(upto), Revision(self.bounds.end));
    }

    /// Moves to a snapshot whose tail starts at `end`.
    pub fn install_snapshot(&mut self, end: u64) {
        self.history.extend_to(end);
        self.bounds.end = end;
        self.durable = self.bounds;
        self.archive.advance(Vec::new(), Revision(self.bounds.compacted), Revision(end));
    }

    /// Runs the writer until it is idle. Returns `false` if it fails.
    pub fn settle(&mut self) -> bool {
        for _ in 0..100_000 {
            match self.writer.step() {
                Ok(true) => {}
                idle_or_failed => return idle_or_failed.is_ok(),
            }
        }
        panic!("the writer never becomes idle");
    }

    /// Syncs the archive, and records a checkpoint if that succeeds.
    pub fn checkpoint(&mut self) -> bool {
        let synced = drive(&mut self.writer, self.archive.sync(Revision(self.bounds.end)));
        let is_synced = matches!(synced, Some(Ok(true)));
        if is_synced {
            self.durable = self.bounds;
        }
        is_synced
    }

    /// Stores the changes of `(after, upto]` as a backfill does. Returns whether that succeeded.
    pub fn fill(&mut self, after: u64, upto: u64) -> bool {
        let changes = self.history.range(after, upto).to_vec();
        drive(&mut self.writer, self.archive.fill(changes)).is_some_and(|result| result.is_ok())
    }

    pub fn fill_holes(&mut self) {
        for (after, upto) in self.holes() {
            assert!(self.fill(after, upto));
        }
        assert_eq!(self.holes(), []);
    }

    pub fn holes(&self) -> Vec<(u64, u64)> {
        self.archive.holes().into_iter().map(|(after, upto)| (after.0, upto.0)).collect()
    }

    /// Restarts the machine, and opens the archive at the last checkpoint.
    pub fn restart(&mut self, loss: DataLoss) {
        self.disk.restart(loss);
        self.reopen().unwrap();
    }

    /// Opens the archive at the last checkpoint.
    pub fn reopen(&mut self) -> std::io::Result<()> {
        self.bounds = self.durable;
        (self.archive, self.writer) = open(&self.disk, self.owner, self.segment_bytes, self.bounds)?;
        Ok(())
    }

    /// Replaces the disk with one that durably holds the files of `disk`. The archive must be reopened.
    pub fn reset_disk(&mut self, disk: &SimDisk) {
        self.disk = disk.copy();
    }
}

/// Runs the writer until `wait` ends, and no further. Returns `None` if the writer fails first.
fn drive<T>(writer: &mut ArchiveWriter, wait: impl Future<Output = T>) -> Option<T> {
    let mut wait = pin!(tokio::task::unconstrained(wait));
    loop {
        if let Some(result) = wait.as_mut().now_or_never() {
            return Some(result);
        }
        assert!(writer.step().ok()?, "the writer is idle although a caller waits for it");
    }
}
