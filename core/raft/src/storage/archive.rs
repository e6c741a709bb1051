//! The history archive: the changes that have left the store's tail and are not compacted yet, on this node's disk.
//!
//! The state machine queues evicted changes ([`Archive::advance`]), and a thread appends them to segment files in
//! compressed blocks. A complete segment is sealed with an index file, sorted by key. Memory holds the queue, the index
//! of the one open segment, a few numbers per sealed segment, and a few block lists. Files are open only while used.
//!
//! Invariants: the archive is synced up to a checkpoint's tail start before that checkpoint is written; a revision
//! that is in neither a segment nor the queue is a hole; a read that depends on a hole or on a damaged block fails
//! with [`HistoryError::Missing`].
//!
//! `docs/internals/history-archive.md` describes the files. The tests are in `core/raft/tests/it/archive`.

mod block;
mod budget;
mod catalog;
mod flow;
mod frame;
mod index;
mod lookup;
mod read_queue;
mod reader;
mod recent;
mod recovery;
mod scan;
mod seek;
mod segment;
mod stats;
mod writer;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_store::{Change, FeatureLevel, HistoryError, Revision};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

pub use self::budget::ReadBudget;
use self::budget::ReadClass;
use self::catalog::{Catalog, Location, Source};
use self::frame::{Directory, FileKind};
pub use self::lookup::{KeyCount, KeySpan, PriorRecords};
use self::read_queue::ReadQueue;
use self::reader::{BlockList, Reader};
use self::recent::Recent;
pub use self::scan::ChangeRun;
pub use self::seek::Excess;
use self::stats::Counters;
pub use self::stats::{ArchiveStats, Extent};
pub use self::writer::ArchiveWriter;
use crate::runtime::files::{self, FileSystem};
use crate::runtime::{self, IoThread, WakeSignal, priority};

/// The archive's folder in the data directory. It is created with the first segment.
pub const FOLDER: &str = "history";
/// The value of [`ArchiveOptions::max_backlog_bytes`] with ample memory.
pub const MAX_BACKLOG_BYTES: u64 = 16 << 20;
/// The number of reads of each [`ReadClass`] that may use the disk at once.
const CONCURRENT_READS: [usize; 3] = [1, 2, 1];
/// A request that has read for longer than this pauses for other threads, as background work does.
const SHORT_READ: Duration = Duration::from_millis(20);

/// Describes the archive to open.
#[derive(Debug, Clone)]
pub struct ArchiveOptions {
    pub directory: PathBuf,
    /// Identifies the data directory. Files that were written with another owner are discarded.
    pub owner: u64,
    /// The size at which a segment is sealed, as [`Change::bytes`] counts.
    pub segment_bytes: u64,
    /// The bytes of new history that may wait for the disk before writes are held back.
    pub max_backlog_bytes: u64,
    /// The compact revision of the checkpoint.
    pub compacted: Revision,
    /// The tail start of the checkpoint.
    pub tail_start: Revision,
    /// Groups the keys that the index has as ranges.
    pub key_group: coracle_store::KeyGroup,
}

/// Returns the segment size for the disk of `data`. Space is freed in whole segments, so a small disk gets small ones.
#[must_use]
pub fn default_segment_bytes(data: &Path) -> u64 {
    const PART: u64 = 256;
    files::current().space(data).map_or(u64::MAX, |disk| disk.size / PART).clamp(128 << 10, 16 << 20)
}

/// The history archive of a node. Dropping it stops its thread.
pub struct Archive {
    shared: Arc<Shared>,
    reads: [ReadQueue; 3],
    thread: Option<IoThread>,
}

/// Changes from a peer, and where to report that they are stored.
type Fill = (Vec<Arc<Change>>, oneshot::Sender<io::Result<()>>);

/// What the handle, the readers and the writer share.
struct Shared {
    directory: Directory,
    segment_bytes: u64,
    batch_bytes: usize,
    /// Never held during I/O.
    catalog: Mutex<Catalog>,
    block_lists: Recent<BlockList, 16>,
    counts: Recent<KeyCount, 256>,
    fills: Mutex<VecDeque<Fill>>,
    /// Mirrors the catalog's field, for proposals and for applying.
    backlog_bytes: AtomicU64,
    max_backlog_bytes: u64,
    /// While the backlog is long: the count of written bytes, and since when it has not changed.
    progress: Mutex<Option<(u64, Instant)>>,
    is_full: AtomicBool,
    writes_values_once: AtomicBool,
    is_closing: AtomicBool,
    status: watch::Sender<WriterStatus>,
    wake: WakeSignal,
    counters: Counters,
}

#[derive(Clone, Default)]
struct WriterStatus {
    /// The changes up to this revision are durable.
    synced: Revision,
    failing_since: Option<Instant>,
    /// Why the writer has stopped for good.
    failure: Option<Arc<str>>,
    is_closed: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    fn catalog(&self) -> MutexGuard<'_, Catalog> {
        lock(&self.catalog)
    }

    fn failure(&self) -> Option<Arc<str>> {
        self.status.borrow().failure.clone()
    }

    fn fail(&self, segment: u64, error: &io::Error) {
        let file = self.directory.path_of(segment, FileKind::Blocks);
        let reason = format!("cannot sync {}: {error}", file.display());
        self.status.send_modify(|status| status.failure = Some(reason.into()));
    }
}

impl Archive {
    /// Opens the archive and cleans up after a crash. Nothing is written until the writer runs. Blocks.
    ///
    /// # Errors
    /// If the directory or a file cannot be accessed. Damage is not an error, but leaves a hole.
    pub fn open(files: Arc<dyn FileSystem>, options: ArchiveOptions) -> io::Result<(Self, ArchiveWriter)> {
        let directory =
            Directory { files, path: options.directory, owner: options.owner, key_group: options.key_group };
        let catalog = recovery::recover(&directory, options.compacted, options.tail_start)?;
        let archive = Self::new(directory, options.segment_bytes, catalog, options.max_backlog_bytes);
        let writer = ArchiveWriter::new(archive.shared.clone());
        Ok((archive, writer))
    }

    /// Returns an archive without files or a writer, for replaying a log whose history is not kept.
    pub(crate) fn unused() -> Self {
        Self::new(
            Directory { files: files::current(), path: PathBuf::new(), owner: 0, key_group: |_| None },
            0,
            Catalog::default(),
            MAX_BACKLOG_BYTES,
        )
    }

    fn new(directory: Directory, segment_bytes: u64, catalog: Catalog, max_backlog_bytes: u64) -> Self {
        let shared = Shared {
            directory,
            segment_bytes,
            batch_bytes: usize::try_from(segment_bytes / 4).unwrap_or(usize::MAX).min(block::BATCH_BYTES),
            status: watch::Sender::new(WriterStatus { synced: catalog.end, ..WriterStatus::default() }),
            catalog: Mutex::new(catalog),
            block_lists: Recent::new(),
            counts: Recent::new(),
            fills: Mutex::default(),
            backlog_bytes: AtomicU64::new(0),
            max_backlog_bytes,
            progress: Mutex::default(),
            is_full: AtomicBool::new(false),
            writes_values_once: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            wake: WakeSignal::default(),
            counters: Counters::default(),
        };
        Self { shared: Arc::new(shared), reads: CONCURRENT_READS.map(ReadQueue::new), thread: None }
    }

    /// Runs the writer on its own thread.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(&mut self, writer: ArchiveWriter) -> io::Result<()> {
        self.thread = Some(IoThread::start("archive", writer.run())?);
        Ok(())
    }

    /// Allows what the releases that support `level` can read. No older one may be able to open the directory.
    pub fn use_format_of(&self, level: FeatureLevel) {
        self.shared.writes_values_once.store(level.archives_values_once(), Ordering::Relaxed);
    }

    /// Stops the thread, and waits until it has ended. Changes that are not [synced](Self::sync) may be lost.
    pub async fn close(&self) {
        self.shared.is_closing.store(true, Ordering::Release);
        self.shared.wake.notify();
        if self.thread.is_some() {
            let _ = self.shared.status.subscribe().wait_for(|status| status.is_closed).await;
        }
    }

    /// Resolves with the reason when a sync has failed or the writer has panicked. The node must then stop.
    pub async fn failed(&self) -> Arc<str> {
        let mut status = self.shared.status.subscribe();
        loop {
            if let Some(reason) = status.borrow_and_update().failure.clone() {
                return reason;
            }
            // The sender lives as long as `self`.
            let _ = status.changed().await;
        }
    }

    /// Runs `read` on a location. A segment is read on another thread, within the task's [`ReadBudget`].
    async fn read<T: Send + 'static>(
        &self,
        location: Location,
        read: impl FnOnce(&mut Reader<'_>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, HistoryError> {
        if !matches!(location.source, Source::Segment(..)) {
            tokio::task::consume_budget().await;
            return self.shared.read_at(&location, read);
        }

        let ReadBudget { class, left, used } = ReadBudget::current();
        if left.is_zero() {
            return Err(HistoryError::Missing);
        }

        let shared = self.shared.clone();
        let began = Instant::now();
        let mut queued = Duration::ZERO;
        let pauses = class == ReadClass::Background || used > SHORT_READ;

        let work = async {
            let slot = self.reads[class as usize].enter(used).await.ok()?;
            queued = began.elapsed();
            let task = runtime::spawn_blocking(move || {
                // The slot is held until the work ends, even if the caller has gone.
                let _slot = slot;
                let read = || shared.read_at(&location, read);
                if pauses { priority::with_short_pauses(read) } else { read() }
            });
            task.await.ok()
        };

        let result = timeout(left, work).await;
        ReadBudget::charge(began.elapsed(), queued);
        result.ok().flatten().unwrap_or(Err(HistoryError::Missing))
    }
}

impl Drop for Archive {
    fn drop(&mut self) {
        self.shared.is_closing.store(true, Ordering::Release);
        self.shared.wake.notify();
        if let Some(thread) = &mut self.thread {
            thread.join();
        }
    }
}
