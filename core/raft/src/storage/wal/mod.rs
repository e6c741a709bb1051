//! The write-ahead log, which makes every acknowledged write durable.
//!
//! The log is one directory of numbered segments ([`segment`]), each a chain of checksummed records ([`record`]).
//! Callers encode records into one shared buffer and return ([`queue`]). One thread takes the whole buffer, writes it,
//! syncs once, and only then runs the callbacks ([`writer`]). The newest entries stay in memory ([`tail`]), and older
//! ones are read from the segments ([`index`], [`raft_storage`]). At startup, every segment is read ([`recovery`]) and
//! the result is compared with a mark stored next to the log ([`high_water`]).
//!
//! Invariants: nothing is acknowledged before its sync; entries, votes, truncations and purges take effect on disk in
//! the order of their requests, except that a purge can go first on a full disk; a write or sync error stops the log
//! permanently; recovery drops only data that was never acknowledged, and refuses to start when it cannot be sure of that.
//!
//! By design, there is no compression, no encryption, and only one log per directory. The tests in `tests/it/wal` use
//! openraft's own suite, a model, a crash at every operation, and corruption of every byte.

mod append_times;
mod high_water;
mod index;
mod queue;
mod raft_storage;
mod record;
mod recovery;
mod segment;
mod slow_fsync;
mod stats;
mod tail;
mod writer;

use std::any::Any;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use append_times::AppendTimes;
pub use high_water::HighWaterMark;
pub use stats::{Histogram, WalStats};

use self::queue::WalShared;
use crate::codec::{self, Input, Malformed};
use crate::runtime;
use crate::runtime::files::{self, FileSystem};
use crate::types::{LogId, NodeId, Vote};

/// The file in the log's directory that the process using the log has locked.
pub(crate) const LOCK_FILE: &str = "lock";

/// Returns whether a file in the log's directory is a segment.
pub(crate) fn is_segment(name: &str) -> bool {
    segment::parse_name(name).is_some()
}

/// Locks the log in `dir` against other processes, until the result is dropped.
pub(crate) fn lock(files: &dyn FileSystem, dir: &Path) -> Result<Box<dyn Any + Send + Sync>, WalError> {
    let path = dir.join(LOCK_FILE);
    files.lock(&path).map_err(|e| match e.kind() {
        io::ErrorKind::WouldBlock => WalError::Locked { path: dir.to_owned() },
        _ => WalError::io("lock", &path, e),
    })
}

/// The cluster and node that own a log. It is written into every segment, and checked when the log is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalIdentity {
    /// The cluster ID, which is fixed at bootstrap.
    pub cluster: u128,
    /// The node ID.
    pub node: NodeId,
}

impl fmt::Display for WalIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster={:032x} node={}", self.cluster, self.node)
    }
}

/// The configuration of the log. Start from [`Options::new`].
#[derive(Debug, Clone)]
pub struct Options {
    pub identity: WalIdentity,
    /// The ID of the data directory, or 0 if it has none. A segment with another ID is rejected.
    pub directory_id: u64,
    /// Size of a segment file in bytes: a multiple of 4096, at least 8192, below 4 GiB. Bounds the size of an
    /// entry. May be changed between runs.
    pub segment_bytes: u32,
    /// Memory for the newest entries, in bytes.
    pub tail_bytes: usize,
    /// A new segment is zero-filled this many bytes ahead of the records, so that most syncs need no metadata update.
    /// A recycled segment needs no filling. Writes wait for the sync of the zeros, so more of them raise the p99.
    pub fill_bytes: u32,
    /// How many purged segments are kept for reuse. At least one spare is always kept if the disk has space.
    pub spares: usize,
    /// The path of the high-water file. By default it is in the log's directory.
    pub high_water: Option<PathBuf>,
    /// The minimum time between two writes of the high-water file, except for votes.
    pub high_water_interval: Duration,
    /// How long a commit index may wait for a batch before it is written on its own. Also the retry interval on a
    /// full disk.
    pub tick: Duration,
}

impl Options {
    /// 64 MiB segments, 8 MiB of entries in memory, 1 MiB filled ahead, two spares.
    #[must_use]
    pub fn new(identity: WalIdentity) -> Self {
        Self {
            identity,
            directory_id: 0,
            segment_bytes: 64 << 20,
            tail_bytes: 8 << 20,
            fill_bytes: 128 << 10,
            spares: 2,
            high_water: None,
            high_water_interval: Duration::from_secs(1),
            tick: Duration::from_millis(100),
        }
    }
}

/// The vote and the purged, last and committed log IDs at one point in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogSummary {
    pub vote: Option<Vote>,
    /// Entries up to and including this one have been purged.
    pub purged: Option<LogId>,
    /// The last entry, or `purged` if there is none after it.
    pub last: Option<LogId>,
    /// The last committed entry this node knew of; it may lag.
    pub committed: Option<LogId>,
}

impl LogSummary {
    fn put(&self, out: &mut Vec<u8>) {
        codec::put_option(out, self.vote.as_ref(), codec::put_vote);
        for id in [&self.purged, &self.last, &self.committed] {
            codec::put_option(out, id.as_ref(), codec::put_log_id);
        }
    }

    fn read(input: &mut Input<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            vote: input.option(codec::vote)?,
            purged: input.option(codec::log_id)?,
            last: input.option(codec::log_id)?,
            committed: input.option(codec::log_id)?,
        })
    }
}

/// A summary of what recovery found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    pub stamp: LogSummary,
    /// Entries after the purged one.
    pub entries: u64,
    /// Segments read.
    pub segments: usize,
    /// Whether a torn, never acknowledged batch was found at the end and cut off.
    pub torn: bool,
}

/// Why a log cannot be opened. The data on disk is unchanged after any of these errors.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    #[error("data directory locked: another process is using it path={}", path.display())]
    Locked { path: PathBuf },
    #[error("cannot {what}: {source} path={}", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "log damaged: {what}; acknowledged writes may be lost, so this node refuses to start: restore the disk, or \
         remove the node from the cluster and let it join again with an empty directory path={} offset={offset}",
        path.display()
    )]
    Corrupt { path: PathBuf, offset: u64, what: &'static str },
    #[error("log written by a newer version; upgrade this node path={} format={found} known={known}", path.display())]
    NewerFormat { path: PathBuf, found: u32, known: u32 },
    #[error("the log belongs to another node path={} found: {found} expected: {expected}", path.display())]
    Foreign { path: PathBuf, found: WalIdentity, expected: WalIdentity },
    #[error(
        "log went backwards: it has less data than before, as after a restored or swapped directory, so this node \
         must not vote; remove it from the cluster and let it join again with an empty directory \
         path={} once: {} found: {}",
        path.display(), DisplayLogEnd(mark.vote, mark.last), DisplayLogEnd(*vote, *last)
    )]
    RolledBack { path: PathBuf, mark: Box<HighWaterMark>, vote: Option<Vote>, last: Option<LogId> },
    #[error("bad log option: {0}")]
    Options(&'static str),
}

impl WalError {
    fn io(what: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io { what, path: path.to_owned(), source }
    }

    /// Returns whether the error is caused by a full disk.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if files::is_full(source))
    }
}

struct DisplayLogEnd(Option<Vote>, Option<LogId>);

impl fmt::Display for DisplayLogEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(vote, last) = self;
        match vote {
            Some(vote) => write!(f, "vote={vote}")?,
            None => f.write_str("vote=none")?,
        }
        match last {
            Some(last) => write!(f, " last={last}"),
            None => f.write_str(" last=none"),
        }
    }
}

/// The write-ahead log, which implements openraft's log storage and log reader. Clones share it. Dropping the last
/// one blocks until everything queued is written, the thread has ended and the directory is unlocked.
#[derive(Clone)]
pub struct Wal {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<WalShared>,
    thread: runtime::IoThread,
    _lock: Box<dyn Any + Send + Sync>,
}

impl Wal {
    /// Opens the log in `dir`, and creates it if the directory is empty or absent. Blocks while it reads the whole log.
    ///
    /// # Errors
    /// See [`WalError`].
    pub fn open(
        files: Arc<dyn FileSystem>,
        dir: &Path,
        options: Options,
    ) -> Result<(Self, RecoveryReport), WalError> {
        if options.segment_bytes < 2 * segment::HEADER
            || !options.segment_bytes.is_multiple_of(segment::HEADER)
        {
            return Err(WalError::Options("segment_bytes must be a multiple of 4096 and at least 8192"));
        }
        files.create_dir(dir).map_err(|e| WalError::io("create the directory", dir, e))?;
        let lock = lock(&*files, dir)?;
        let (state, recovered) = recovery::recover(files, dir, options)?;
        let (shared, writer) = writer::prepare(state);
        let thread = runtime::IoThread::start("wal", writer.run())
            .map_err(|e| WalError::io("start the log writer thread", dir, e))?;
        let inner = Inner { shared, thread, _lock: lock };
        Ok((Self { inner: Arc::new(inner) }, recovered))
    }

    /// Returns whether the disk has no space for the next segment. The log continues in the space reserved for the
    /// current and the spare segment, so callers should reject new client writes (507) and allow internal ones. The
    /// condition clears when there is space again or a purge has freed a segment.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.inner.shared.is_full()
    }

    /// Replaces [`Options::tail_bytes`], from the next write on.
    pub fn limit_cache(&self, bytes: usize) {
        self.inner.shared.limit_cache(bytes);
    }

    /// Sets whether disk space is low. While it is, at most one spare segment is kept.
    pub fn set_low_on_space(&self, tight: bool) {
        self.inner.shared.set_low_on_space(tight);
    }

    /// Returns the reason if the log has stopped, as after a failed write or sync. The node must then stop, because
    /// nothing more will be written or acknowledged.
    #[must_use]
    pub fn failure(&self) -> Option<Arc<str>> {
        self.inner.shared.failed.borrow().clone()
    }

    /// Waits until the log has stopped because of an error, and returns the reason. Never resolves on a healthy log.
    pub async fn failed(&self) -> Arc<str> {
        let mut failed = self.inner.shared.failed.subscribe();
        loop {
            if let Some(reason) = failed.borrow_and_update().clone() {
                return reason;
            }
            if failed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns the bytes of durable log since the last purge. This may include records that are not entries.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.inner.shared.log_bytes()
    }

    /// Bytes of durable log after an index.
    #[must_use]
    pub fn log_bytes_after(&self, index: u64) -> u64 {
        self.inner.shared.log_bytes_after(index)
    }

    /// Number of segment files in use, spares excluded.
    #[must_use]
    pub fn segments(&self) -> usize {
        self.inner.shared.segments()
    }

    /// Returns the bytes that wait for the writer to finish its current batch.
    pub(crate) fn queued_bytes(&self) -> u64 {
        self.inner.shared.lock().pending.bytes.len() as u64
    }

    /// Makes an idle writer sync a record, so that [`Self::stats`] shows how the disk responds now.
    pub(crate) fn probe_disk(&self) {
        self.inner.shared.probe_disk();
    }

    /// Counters since the log was opened.
    #[must_use]
    pub fn stats(&self) -> Arc<WalStats> {
        self.inner.shared.stats.clone()
    }

    /// Returns the vote and the purged, last and committed log IDs, including changes that are not durable yet.
    #[must_use]
    pub fn stamp(&self) -> LogSummary {
        self.inner.shared.stamp()
    }
}

impl fmt::Debug for Wal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wal").field("stamp", &self.stamp()).finish_non_exhaustive()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.close();
        // A panic of that thread has been reported as the failure of the log.
        self.thread.join();
    }
}
