//! Manages the log's disk space: keeps a spare segment, reuses purged segments, and waits while the disk is full.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::WalWriter;
use crate::codec;
use crate::runtime::files;
use crate::storage::wal::raft_storage::read_extents;
use crate::storage::wal::record::{self, RecordEffect, RecordKind};
use crate::storage::wal::segment::{SpareSegment, spare_path};
use crate::types::LogId;

/// The space that stays free at the end of a segment for one purge record. See [`WalWriter::purge_ahead`].
pub const PURGE_RESERVE: usize = record::size(16);

impl WalWriter {
    /// Returns the file of the next segment, and waits while there is no space for one. Everything that has been written
    /// must be durable and indexed. `unwritten` holds the rest of the batch.
    pub(super) async fn take_spare(&mut self, unwritten: &[u8]) -> io::Result<SpareSegment> {
        if self.spares.is_empty() {
            // A purge earlier in this batch, or just before a crash, has not freed its segments yet.
            self.recycle()?;
        }
        loop {
            if let Some(spare) = self.spares.pop() {
                return Ok(spare);
            }
            self.tried_spare = None;
            self.keep_spare()?;
            if self.spares.is_empty() {
                self.purge_ahead(unwritten).await?;
            }
            if self.spares.is_empty() {
                self.wait_for_space(&io::ErrorKind::StorageFull.into()).await?;
            }
        }
    }

    /// Frees the oldest segment for the records that wait for space, by writing a purge ahead of them. Otherwise the log
    /// would wait forever for space that only it can free. openraft's own purge is still written in its turn.
    async fn purge_ahead(&mut self, unwritten: &[u8]) -> io::Result<()> {
        let can_pop = |id: &LogId| self.shared.lock().index.can_pop(id.index);
        if !self.stamp.purged.as_ref().is_some_and(can_pop) {
            let fits = self.end.offset as usize + PURGE_RESERVE <= self.options.segment_bytes as usize;
            let Some(upto) = self.purgeable_ahead(unwritten)?.filter(|id| fits && can_pop(id)) else {
                return Ok(());
            };
            let mut bytes = Vec::new();
            record::put(&mut bytes, RecordKind::Purge, |out| codec::put_log_id(out, &upto));
            self.seal(&mut bytes, self.end.offset)?;
            // The index keeps the entries for as long as openraft can read them.
            self.unindexed.clear();
            self.write(&bytes).await?;
            self.sync().await?;
        }
        self.evacuate_oldest()?;
        self.recycle()
    }

    /// Copies the entries of the oldest segment to memory, unless openraft has purged them.
    ///
    /// openraft cannot purge while it waits for a vote to be written, but may read those entries afterwards. The vote cannot
    /// go ahead instead, because openraft takes a durable vote as proof that all earlier entries are durable.
    fn evacuate_oldest(&self) -> io::Result<()> {
        let extents = {
            let state = self.shared.lock();
            state.index.extents(state.first_on_disk(), state.index.oldest_end(), u64::MAX)
        };
        let entries = read_extents(&extents)?;
        let mut state = self.shared.lock();
        let first = state.first;
        for entry in entries.into_iter().filter(|entry| entry.log_id.index >= first) {
            state.evacuated.push(entry, 0);
        }
        Ok(())
    }

    /// Returns how far the log can be purged now. Only what a checkpoint covers is ever purged.
    fn purgeable_ahead(&self, unwritten: &[u8]) -> io::Result<Option<LogId>> {
        let mut limits = truncations(unwritten)?;
        let state = self.shared.lock();
        let Some(covered) = state.stamp.purged.max(state.checkpointed) else { return Ok(None) };
        // The purge must not pass an entry that is yet to be written, or to be replaced.
        limits.extend([self.stamp.last, Some(covered)]);
        limits.extend(truncations(&state.pending.bytes)?);
        let lowest = limits.into_iter().min_by_key(|id| id.map(|id| id.index)).flatten();
        // A snapshot can replace uncommitted entries of a later term without a truncation. Their ID would hide the
        // snapshot's purge, because the greater log ID wins.
        let upto = if lowest > Some(covered) { self.stamp.committed.min(Some(covered)) } else { lowest };
        Ok(upto.filter(|id| Some(id.index) <= lowest.map(|id| id.index)))
    }

    /// Turns purged segments into spares or deletes them, oldest first. Each step is durable before the next, so that
    /// a crash never leaves a gap in the segment numbers. The purge record is already durable.
    pub(super) fn recycle(&mut self) -> io::Result<()> {
        let Some(purged) = self.stamp.purged else { return Ok(()) };
        loop {
            let popped = {
                let mut state = self.shared.lock();
                let is_read = state.index.oldest_end() > state.first_on_disk();
                if is_read { None } else { state.index.pop_purged(purged.index) }
            };
            let Some((segment, used)) = popped else { return Ok(()) };

            let spare = spare_path(&self.dir, segment.number);
            let path = segment.path.clone();
            let room = self.spares.len() < self.spares_max() && self.spares.iter().all(|s| s.path != spare);
            // Do not reuse a file that a reader still holds, that has another size (from an earlier setting), or that
            // is copy-on-write.
            let ours = Arc::try_unwrap(segment).ok().filter(|_| room);
            let length = u64::from(self.options.segment_bytes);

            let step = match ours {
                Some(segment) if segment.file.len()? == length && segment.file.is_in_place() => {
                    let renamed = self.files.rename(&path, &spare);
                    self.spares.push(SpareSegment { path: spare, file: segment.file, filled: used });
                    self.shared.stats.recycled();
                    self.shared.set_full(false);
                    renamed
                }
                _ => self.files.remove(&path),
            };
            step.and_then(|()| self.files.sync_dir(&self.dir))
                .map_err(|e| self.failure("recycle a segment before", &e))?;
        }
    }

    /// How many spares to keep.
    pub(super) fn spares_max(&self) -> usize {
        if self.shared.is_low_on_space() { self.options.spares.min(1) } else { self.options.spares }
    }

    /// Ensures that there is a spare segment, or reports that the disk is full. Deletes surplus spares.
    pub(super) fn keep_spare(&mut self) -> io::Result<()> {
        while self.spares.len() > self.spares_max().max(1)
            && let Some(spare) = self.spares.pop()
        {
            self.files.remove(&spare.path).map_err(|e| self.failure("remove a spare after", &e))?;
        }

        if !self.spares.is_empty() || self.tried_spare.is_some_and(|at| at.elapsed() < self.options.tick) {
            return Ok(());
        }

        match SpareSegment::create(
            &*self.files,
            &self.dir,
            self.segment.number + 1,
            self.options.segment_bytes,
        ) {
            Ok(spare) => {
                self.spares.push(spare);
                self.tried_spare = None;
                if self.shared.is_full() {
                    tracing::info!(dir = %self.dir.display(), "there is enough disk space for the log again");
                }
                self.shared.set_full(false);
                Ok(())
            }
            Err(e) if files::is_full(&e) => {
                self.tried_spare = Some(Instant::now());
                self.report_full(&e);
                Ok(())
            }
            Err(e) => Err(self.failure("make a spare after", &e)),
        }
    }

    /// Waits one tick for disk space, which also delays everything that is queued. Fails if the log is closing.
    pub(super) async fn wait_for_space(&self, e: &io::Error) -> io::Result<()> {
        self.report_full(e);
        if self.shared.lock().closing {
            return Err(self.failure("write", e));
        }
        let tick = self.options.tick.max(Duration::from_millis(1));
        self.shared.wake.wait(Some(tick)).await;
        Ok(())
    }

    fn report_full(&self, e: &io::Error) {
        if !self.shared.is_full() {
            tracing::warn!(error = %e, dir = %self.dir.display(), "not enough disk space for another log segment");
        }
        self.shared.set_full(true);
    }
}

/// Returns the last log ID that each truncation among these records leaves.
fn truncations(mut records: &[u8]) -> io::Result<Vec<Option<LogId>>> {
    let mut found = Vec::new();
    while !records.is_empty() {
        let (kind, body) = record::contents(records);
        if let RecordEffect::Truncate(last) = RecordEffect::decode(kind, body)? {
            found.push(last);
        }
        records = &records[record::claimed_size(records)..];
    }
    Ok(found)
}
