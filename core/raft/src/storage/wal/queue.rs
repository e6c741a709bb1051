//! The state that callers share with the writer thread: the pending batch, the log's logical state, and cached entries.
//!
//! Callers encode records directly into the pending batch. The writer swaps it for an empty one, so the same two
//! buffers are reused forever. An entry costs no allocation and, while the writer is busy, no system call.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::storage::IOFlushed;
use tokio::sync::{oneshot, watch};

use super::LogSummary;
use super::index::{EntryIndex, SegmentExtent};
use super::record::{self, RecordKind};
use super::stats::WalStats;
use super::tail::TailCache;
use crate::codec;
use crate::runtime::WakeSignal;
use crate::types::{Entry, LogId, RaftTypes, Vote};

/// A caller that waits for a sync.
pub enum SyncWaiter {
    Append(IOFlushed<RaftTypes>),
    Vote(oneshot::Sender<io::Result<()>>),
}

impl SyncWaiter {
    pub fn done(self, result: io::Result<()>) {
        match self {
            Self::Append(callback) => callback.io_completed(result),
            Self::Vote(reply) => drop(reply.send(result)),
        }
    }
}

/// Records that are written and synced together.
#[derive(Default)]
pub struct WalBatch {
    pub bytes: Vec<u8>,
    pub records: u64,
    pub entries: u64,
    pub waiters: Vec<SyncWaiter>,
    /// The lowest log ID to which a record of this batch moves the end of the log back.
    #[expect(clippy::option_option, reason = "no truncation differs from a truncation that leaves nothing")]
    pub lowered: Option<Option<LogId>>,
    /// The batch contains a vote, so the high-water file is updated immediately after it.
    pub vote: bool,
    /// The batch contains a record that must be synced.
    pub sync: bool,
}

impl WalBatch {
    fn put(&mut self, kind: RecordKind, body: impl FnOnce(&mut Vec<u8>)) -> usize {
        self.records += 1;
        record::put(&mut self.bytes, kind, body)
    }

    fn lower(&mut self, last: Option<LogId>) {
        self.lowered = Some(self.lowered.map_or(last, |other| other.min(last)));
    }

    /// Notifies the waiters that the batch is durable.
    pub fn notify_durable(&mut self) {
        for waiter in self.waiters.drain(..) {
            waiter.done(Ok(()));
        }
    }

    /// Empties the batch. The buffers are kept, but the byte buffer shrinks to at most 8 MiB.
    pub fn clear(&mut self) {
        let mut bytes = std::mem::take(&mut self.bytes);
        bytes.clear();
        bytes.shrink_to(8 << 20);
        let mut waiters = std::mem::take(&mut self.waiters);
        waiters.clear();
        *self = Self { bytes, waiters, ..Self::default() };
    }
}

/// What the writing thread is doing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WriterActivity {
    Busy,
    /// Waiting with a timeout of one tick.
    TimedWait,
    Asleep,
}

pub struct State {
    /// The logical state of the log, including queued changes.
    pub stamp: LogSummary,
    /// Log index of the oldest entry, or of the next one if there is none.
    pub first: u64,
    pub tail: TailCache,
    pub index: EntryIndex,
    /// The last entry that a durable checkpoint covers.
    pub checkpointed: Option<LogId>,
    /// The oldest entries, if a full disk needed their segments before openraft purged them.
    pub evacuated: TailCache,
    pub pending: WalBatch,
    /// Number of the pending batch.
    pub batch: u64,
    /// `stamp.committed` has not been written yet.
    pub committed_changed: bool,
    pub writer: WriterActivity,
    pub closing: bool,
    pub failure: Option<Arc<str>>,
}

pub struct WalShared {
    state: Mutex<State>,
    pub wake: WakeSignal,
    pub stats: Arc<WalStats>,
    pub failed: watch::Sender<Option<Arc<str>>>,
    full: AtomicBool,
    /// Disk space is low, so extra spare segments should be deleted.
    low_on_space: AtomicBool,
}

/// The entries of a range in order: those that are in memory, and the disk locations of the rest.
#[derive(Default)]
pub struct LocatedEntries {
    /// The part of the requested range that the log contains.
    pub range: Range<u64>,
    pub evacuated: Vec<Entry>,
    pub on_disk: Vec<SegmentExtent>,
    pub in_memory: Vec<Entry>,
}

impl WalShared {
    pub fn new(stamp: LogSummary, first: u64, tail: TailCache, index: EntryIndex) -> Self {
        let state = State {
            stamp,
            first,
            tail,
            index,
            checkpointed: None,
            evacuated: TailCache::new(usize::MAX),
            pending: WalBatch::default(),
            batch: 1,
            committed_changed: false,
            writer: WriterActivity::Busy,
            closing: false,
            failure: None,
        };
        Self {
            state: Mutex::new(state),
            wake: WakeSignal::default(),
            stats: Arc::default(),
            failed: watch::Sender::new(None),
            full: AtomicBool::new(false),
            low_on_space: AtomicBool::new(false),
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    pub fn set_full(&self, full: bool) {
        self.full.store(full, Ordering::Relaxed);
    }

    pub fn is_low_on_space(&self) -> bool {
        self.low_on_space.load(Ordering::Relaxed)
    }

    pub fn set_low_on_space(&self, tight: bool) {
        if tight != self.low_on_space.swap(tight, Ordering::Relaxed) && tight {
            self.wake_writer(&mut self.lock());
        }
    }

    pub fn limit_cache(&self, bytes: usize) {
        self.lock().tail.set_limit(bytes);
    }

    pub fn log_bytes(&self) -> u64 {
        let state = self.lock();
        state.index.bytes_after(state.stamp.purged.map(|id| id.index))
    }

    pub fn log_bytes_after(&self, index: u64) -> u64 {
        self.lock().index.bytes_after(Some(index))
    }

    pub fn segments(&self) -> usize {
        self.lock().index.segments()
    }

    pub fn stamp(&self) -> LogSummary {
        self.lock().stamp
    }

    pub fn close(&self) {
        self.lock().closing = true;
        self.wake.notify();
    }

    /// Stops the log permanently. Nothing more is accepted.
    pub fn fail(&self, reason: &str) {
        let reason: Arc<str> = reason.into();
        self.lock().failure.get_or_insert_with(|| reason.clone());
        self.failed.send_if_modified(|current| {
            let first = current.is_none();
            current.get_or_insert(reason);
            first
        });
    }

    /// Queues entries. They can be read as soon as this returns.
    pub fn append(
        &self,
        entries: impl IntoIterator<Item = Entry>,
        callback: IOFlushed<RaftTypes>,
    ) -> io::Result<()> {
        let mut state = match self.accepting() {
            Ok(state) => state,
            Err(e) => {
                callback.io_completed(Err(copy(&e)));
                return Err(e);
            }
        };

        let before = state.before();
        for entry in entries {
            if let Err(e) = state.push(entry) {
                // Leave the log as it was: nothing of this call is queued.
                state.undo(&before);
                drop(state);
                callback.io_completed(Err(copy(&e)));
                return Err(e);
            }
        }

        self.stats.appends.record_queued(before.last.map_or(state.first, |last| last.index + 1), state.batch);
        state.pending.sync = true;
        state.pending.waiters.push(SyncWaiter::Append(callback));
        self.wake_writer(&mut state);
        Ok(())
    }

    /// Queues a vote. The returned receiver resolves when it is durable.
    pub fn vote(&self, vote: &Vote) -> io::Result<oneshot::Receiver<io::Result<()>>> {
        let mut state = self.accepting()?;
        state.stamp.vote = Some(*vote);
        state.pending.put(RecordKind::Vote, |out| codec::put_vote(out, vote));
        let (reply, durable) = oneshot::channel();
        state.pending.waiters.push(SyncWaiter::Vote(reply));
        state.pending.vote = true;
        state.pending.sync = true;
        self.wake_writer(&mut state);
        Ok(durable)
    }

    /// Queues the removal of all entries after `last`. If that would remove committed entries, the log stops instead:
    /// they were acknowledged, so a leader without them must have been elected by a member that lost its data.
    pub fn truncate(&self, last: Option<LogId>) -> io::Result<()> {
        let mut state = self.accepting()?;
        let last = last.max(state.stamp.purged);
        if state.stamp.last.map(|id| id.index) <= last.map(|id| id.index) {
            return Ok(());
        }

        if let Some(committed) = state.stamp.committed.filter(|committed| Some(*committed) > last) {
            drop(state);
            let reason = format!(
                "the leader is missing acknowledged writes: its log diverges after entry {}, but this node has acknowledged entries up to {}. A member must have voted after losing its data. Keep this data directory, and see \"Acknowledged writes are missing\" in docs/operations/disaster-recovery.md",
                last.map_or(0, |id| id.index),
                committed.index
            );
            self.fail(&reason);
            return Err(stopped(&reason));
        }

        state.stamp.last = last;
        state.tail.truncate(last.as_ref());
        state
            .pending
            .put(RecordKind::Truncate, |out| codec::put_option(out, last.as_ref(), codec::put_log_id));
        state.pending.lower(last);
        state.pending.sync = true;
        self.wake_writer(&mut state);
        Ok(())
    }

    /// Queues the removal of all entries up to and including `upto`.
    pub fn purge(&self, upto: LogId) -> io::Result<()> {
        let mut state = self.accepting()?;
        if state.stamp.purged.is_some_and(|purged| purged.index >= upto.index) {
            return Ok(());
        }
        let last = state.stamp.last;
        record::RecordEffect::Purge(upto).apply(&mut state.stamp);
        // A snapshot has replaced uncommitted entries of a later term.
        if state.stamp.last < last {
            state.pending.lower(Some(upto));
        }
        state.first = upto.index + 1;
        state.tail.purge(upto.index);
        state.evacuated.purge(upto.index);
        state.pending.put(RecordKind::Purge, |out| codec::put_log_id(out, &upto));
        state.pending.sync = true;
        self.wake_writer(&mut state);
        Ok(())
    }

    /// Records the committed log ID. It is written with the next batch, or alone after a tick. No caller waits for it.
    pub fn committed(&self, committed: Option<LogId>) -> io::Result<()> {
        let mut state = self.accepting()?;
        if state.stamp.committed != committed {
            state.stamp.committed = committed;
            state.committed_changed = true;
            if state.writer == WriterActivity::Asleep {
                self.wake_writer(&mut state);
            }
        }
        Ok(())
    }

    /// Repeats the committed log ID with a sync, unless the writer is busy or the disk is full.
    pub fn probe_disk(&self) {
        let mut state = self.lock();
        if state.writer != WriterActivity::Busy && !self.is_full() {
            state.put_committed();
            state.pending.sync = true;
            self.wake_writer(&mut state);
        }
    }

    /// Locates the entries in `start..end` that the log contains. With a limit in bytes the result may be shorter, but
    /// it has at least one entry if there is one.
    pub fn find(&self, start: u64, end: u64, limit: Option<usize>) -> LocatedEntries {
        let state = self.lock();
        let start = start.max(state.first);
        let end = end.min(state.stamp.last.map_or(0, |id| id.index + 1));
        let mut found = LocatedEntries { range: start..end, ..LocatedEntries::default() };
        if found.range.is_empty() {
            found.range = start..start;
            return found;
        }

        found.evacuated = state.evacuated.range(start, end, limit.unwrap_or(usize::MAX));
        let start = start + found.evacuated.len() as u64;
        if limit.is_some() && !found.evacuated.is_empty() {
            return found;
        }

        let held = state.tail.first().unwrap_or(u64::MAX);
        if start < held {
            found.on_disk =
                state.index.extents(start, end.min(held), limit.map_or(u64::MAX, |limit| limit as u64));
        }
        if start >= held || limit.is_none() {
            found.in_memory = state.tail.range(start.max(held), end, limit.unwrap_or(usize::MAX));
        }
        found
    }

    fn accepting(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.lock();
        match &state.failure {
            None => Ok(state),
            Some(reason) => Err(stopped(reason)),
        }
    }

    fn wake_writer(&self, state: &mut State) {
        if state.writer != WriterActivity::Busy {
            state.writer = WriterActivity::Busy;
            self.wake.notify();
        }
    }
}

/// The values to restore if an append fails partway.
struct AppendUndo {
    records: u64,
    entries: u64,
    bytes: usize,
    last: Option<LogId>,
    first: u64,
}

impl State {
    /// Returns the log index of the oldest entry that readers get from a segment.
    pub fn first_on_disk(&self) -> u64 {
        self.evacuated.end().unwrap_or(self.first)
    }

    fn push(&mut self, entry: Entry) -> io::Result<()> {
        let id = entry.log_id;
        let expected = match self.stamp.last {
            Some(last) => last.index + 1,
            None => id.index,
        };
        if id.index != expected {
            let message = format!("append leaves a gap: index={} expected={expected}", id.index);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        self.pending.put(RecordKind::Append, |out| codec::put_entry(out, &entry));
        if self.stamp.last.is_none() {
            self.first = id.index;
        }
        self.pending.entries += 1;
        self.stamp.last = Some(id);
        self.tail.push(entry, self.batch);
        Ok(())
    }

    fn before(&self) -> AppendUndo {
        let WalBatch { records, entries, .. } = self.pending;
        AppendUndo {
            records,
            entries,
            bytes: self.pending.bytes.len(),
            last: self.stamp.last,
            first: self.first,
        }
    }

    fn undo(&mut self, before: &AppendUndo) {
        self.pending.records = before.records;
        self.pending.entries = before.entries;
        self.pending.bytes.truncate(before.bytes);
        self.tail.truncate(before.last.as_ref());
        self.stamp.last = before.last;
        self.first = before.first;
    }

    fn put_committed(&mut self) {
        self.committed_changed = false;
        let committed = self.stamp.committed;
        let put = |out: &mut Vec<u8>| codec::put_option(out, committed.as_ref(), codec::put_log_id);
        self.pending.put(RecordKind::Committed, put);
    }

    /// Moves the pending records into the empty `batch`, and returns its number. Returns `None` if nothing is pending.
    pub fn take(&mut self, batch: &mut WalBatch) -> Option<u64> {
        if self.committed_changed {
            self.put_committed();
        }
        if self.pending.records == 0 {
            return None;
        }
        std::mem::swap(&mut self.pending, batch);
        self.batch += 1;
        Some(self.batch - 1)
    }
}

/// The error every caller gets once the log has stopped.
pub fn stopped(reason: &str) -> io::Error {
    io::Error::other(format!("the log has stopped: {reason}"))
}

fn copy(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}
