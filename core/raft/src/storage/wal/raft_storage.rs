//! Implements openraft's log storage and log reader traits for the write-ahead log.
//!
//! Cached entries are returned at once. Entries on disk are read on a blocking thread, a few hundred KiB at a time.
//! Streams fetch [`MAX_READ_BYTES`] at a time, so that replaying a long log never holds all of it in memory.

use std::fmt::{Debug, Display};
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::vec;

use bytes::Bytes;
use coracle_store::InjectedBug;
use futures::Stream;
use futures::stream;
use openraft::errors::LeaderChanged;
use openraft::storage::{IOFlushed, LeaderBoundedStreamError, LeaderBoundedStreamResult, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};

use super::Wal;
use super::index::SegmentExtent;
use super::queue::{LocatedEntries, WalShared, stopped};
use super::record::RecordKind;
use super::segment::SegmentScanner;
use crate::codec;
use crate::runtime;
use crate::types::{Entry, LeaderId, LogId, RaftTypes, Vote};

/// The most bytes of entries that `limited_get_log_entries` returns, unless a single entry is larger.
pub const MAX_READ_BYTES: usize = 2 << 20;

impl Wal {
    fn shared(&self) -> &Arc<WalShared> {
        &self.inner.shared
    }

    async fn read(&self, start: u64, end: u64, limit: Option<usize>) -> io::Result<Vec<Entry>> {
        let LocatedEntries { range, evacuated, on_disk, in_memory } = self.shared().find(start, end, limit);
        let mut entries = evacuated;
        if !on_disk.is_empty() {
            let reading = runtime::spawn_blocking(move || read_extents(&on_disk));
            entries.extend(reading.await.map_err(io::Error::other)??);
        }
        // Only a limit may shorten the result, and it must never have a gap.
        let next = entries.last().map_or(range.start, |last: &Entry| last.log_id.index + 1);
        let reached = in_memory.last().map_or(next, |last| last.log_id.index + 1);
        let joined = in_memory.first().is_none_or(|first| first.log_id.index == next);
        let enough =
            if limit.is_some() { reached > range.start || range.is_empty() } else { reached >= range.end };
        if !joined || !enough {
            return Err(damaged("entries are missing", next));
        }
        entries.extend(in_memory);
        Ok(entries)
    }

    fn bounds(&self, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        (start, end.min(self.stamp().last.map_or(0, |id| id.index + 1)))
    }
}

pub(super) fn read_extents(extents: &[SegmentExtent]) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::with_capacity(extents.iter().map(|e| e.offsets.len()).sum());
    for SegmentExtent { segment, first, offsets } in extents {
        let mut scan = SegmentScanner::new(segment)?;
        for (index, place) in (*first..).zip(offsets) {
            let record = scan.record_at(*place)?.filter(|record| record.kind == RecordKind::Append);
            let record = record.ok_or_else(|| damaged(segment.path.display(), index))?;
            let entry = codec::entry(&Bytes::copy_from_slice(record.body))?;
            if entry.log_id.index != index {
                return Err(damaged(segment.path.display(), index));
            }
            entries.push(entry);
        }
    }
    Ok(entries)
}

fn damaged(what: impl Display, index: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("log damaged: {what} index={index}"))
}

/// The state of a stream over a range of the log, which fetches entries in bounded pieces.
struct EntryCursor {
    wal: Wal,
    next: u64,
    end: u64,
    piece: vec::IntoIter<Entry>,
    is_finished: bool,
}

impl EntryCursor {
    fn new(wal: &Wal, range: &impl RangeBounds<u64>) -> Self {
        let (next, end) = wal.bounds(range);
        Self { wal: wal.clone(), next, end, piece: Vec::new().into_iter(), is_finished: false }
    }

    /// Returns whether another piece must be fetched for the next entry.
    fn needs_fetch(&self) -> bool {
        self.piece.as_slice().is_empty() && self.next < self.end
    }

    async fn fetch(&mut self) -> io::Result<()> {
        let piece = self.wal.read(self.next, self.end, Some(MAX_READ_BYTES)).await?;
        match piece.last() {
            Some(last) => self.next = last.log_id.index + 1,
            None => self.is_finished = true,
        }
        self.piece = piece.into_iter();
        Ok(())
    }
}

impl Wal {
    /// Reports that a durable checkpoint ends at `applied`. On a full disk, the log may reuse the space of those entries.
    pub fn set_checkpointed(&self, applied: Option<LogId>) {
        let mut state = self.shared().lock();
        state.checkpointed = state.checkpointed.max(applied);
    }

    /// Returns the ID of the entry at `index`, if the log has one.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub async fn id_at(&self, index: u64) -> io::Result<Option<LogId>> {
        Ok(self.read(index, index + 1, None).await?.first().map(|entry| entry.log_id))
    }

    /// Makes the log continue from a checkpoint that ends at `applied`. A crash during the installation of a snapshot can
    /// leave the uncommitted entries that it replaces. openraft repairs that only if they are older and end before it.
    ///
    /// # Errors
    /// If the log cannot be read, or has committed another entry at that index.
    pub async fn continue_from(&self, applied: LogId) -> io::Result<()> {
        self.set_checkpointed(Some(applied));
        let stamp = self.stamp();
        match self.id_at(applied.index).await? {
            Some(id) if id != applied => {
                if stamp.committed.is_some_and(|committed| committed.index >= id.index) {
                    let message =
                        format!("the log contradicts the checkpoint: log={id} checkpoint={applied}");
                    return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                }
                self.shared().truncate(stamp.committed)?;
                self.shared().purge(applied)
            }
            None if stamp.last.is_some_and(|last| last.index < applied.index) => self.shared().purge(applied),
            _ => Ok(()),
        }
    }
}

impl RaftLogReader<RaftTypes> for Wal {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = self.bounds(&range);
        self.read(start, end, None).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, Some(MAX_READ_BYTES)).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.stamp().vote)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let pieces = EntryCursor::new(self, &range);
        Box::pin(stream::unfold(pieces, |mut pieces| async move {
            if pieces.needs_fetch()
                && !pieces.is_finished
                && let Err(e) = pieces.fetch().await
            {
                pieces.end = 0;
                return Some((Err(e), pieces));
            }
            pieces.piece.next().map(|entry| (Ok(entry), pieces))
        }))
    }

    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: LeaderId,
        range: RB,
    ) -> impl Stream<Item = LeaderBoundedStreamResult<RaftTypes>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let mut pieces = EntryCursor::new(self, &range);
        pieces.is_finished = !leads(&pieces.wal, leader);
        let changed = pieces.is_finished;

        Box::pin(stream::unfold((pieces, changed), move |(mut pieces, changed)| async move {
            if changed {
                let vote = pieces.wal.stamp().vote;
                pieces.end = 0;
                return Some((Err(LeaderChanged::new(leader, vote).into()), (pieces, false)));
            }

            if pieces.needs_fetch() && !pieces.is_finished {
                let fetched = pieces.fetch().await;
                // The entries belong to this leader only if it was still the leader after they were read.
                let failed = match fetched {
                    Err(e) => Some(LeaderBoundedStreamError::IoError(e)),
                    Ok(()) if !leads(&pieces.wal, leader) => {
                        Some(LeaderChanged::new(leader, pieces.wal.stamp().vote).into())
                    }
                    Ok(()) => None,
                };
                if let Some(e) = failed {
                    pieces.end = 0;
                    pieces.piece = Vec::new().into_iter();
                    return Some((Err(e), (pieces, false)));
                }
            }

            pieces.piece.next().map(|entry| (Ok(entry), (pieces, false)))
        }))
    }
}

fn leads(wal: &Wal, leader: LeaderId) -> bool {
    wal.stamp().vote.is_some_and(|vote| vote.committed && vote.leader_id == leader)
}

impl RaftLogStorage<RaftTypes> for Wal {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<RaftTypes>, io::Error> {
        let stamp = self.stamp();
        Ok(LogState { last_purged_log_id: stamp.purged, last_log_id: stamp.last })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let durable = self.shared().vote(vote)?;
        if InjectedBug::VoteBeforeSync.is_on() {
            return Ok(());
        }
        durable.await.map_err(|_| stopped("the writer thread has exited"))?
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.shared().committed(committed)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.stamp().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<RaftTypes>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.shared().append(entries, callback)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.shared().truncate(last)
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.shared().purge(upto)
    }
}
