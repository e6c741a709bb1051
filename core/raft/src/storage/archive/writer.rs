//! The archive's thread. It alone modifies the files: it writes queued and fetched changes, seals and repairs
//! segments, and deletes compacted ones.
//!
//! A segment is deleted as soon as its compaction is applied, without waiting for a checkpoint. Only committed entries
//! are applied, so a node that restarts from an earlier checkpoint applies the same compaction again, and the hole
//! that it finds until then closes by itself.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_store::{Change, InjectedBug, Order, Revision};

use super::block;
use super::catalog::Segment;
use super::frame::FileKind;
use super::index;
use super::seek::Seek;
use super::segment::{self, SegmentWriter};
use super::{Shared, lock};
use crate::runtime::{self, priority};

/// How long to wait after a failure, unless a compaction comes first.
const RETRY: Duration = Duration::from_secs(1);

/// Does the disk work of an [`super::Archive`], either [on a thread](super::Archive::start) or step by step.
pub struct ArchiveWriter {
    shared: Arc<Shared>,
    /// The segment that queued changes are appended to.
    active: Option<SegmentWriter>,
    next_number: u64,
    /// The compact revision at the last cleanup, or `None` if a segment may have become unused since.
    cleaned: Option<Revision>,
}

impl ArchiveWriter {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let next_number = shared.catalog().segments.last_key_value().map_or(1, |(number, _)| number + 1);
        Self { shared, active: None, next_number, cleaned: None }
    }

    pub(super) async fn run(mut self) {
        priority::lower_priority();
        while !self.shared.is_closing.load(Ordering::Acquire) {
            match self.step() {
                Ok(true) => runtime::simulated_disk_delay().await,
                idle_or_failed => {
                    self.shared.wake.wait(idle_or_failed.is_err().then_some(RETRY)).await;
                    runtime::simulated_disk_delay().await;
                }
            }
        }
        // Without this, the next start only has to scan the segment.
        if self.shared.failure().is_none() {
            let _ = self.close_active().and_then(|()| self.seal());
        }
    }

    /// Does the most urgent piece of work, and returns whether there was any. Blocks.
    ///
    /// # Errors
    /// If the disk is full or fails. The next call tries again, unless a sync has failed.
    pub fn step(&mut self) -> io::Result<bool> {
        if let Some(reason) = self.shared.failure() {
            return Err(io::Error::other(reason.to_string()));
        }

        let result = self.work();
        if result.is_err() && self.shared.failure().is_none() {
            // A checkpoint may go ahead without the queued changes, but not without those that are written.
            let _ = self.active.as_mut().map(|active| active.sync(&self.shared));
            // Fetched changes would wait for as long as the failure lasts.
            lock(&self.shared.fills).clear();
        }

        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            // The folder has been deleted. Checking the segments turns them into holes, and the next one creates it again.
            self.active = None;
            let mut catalog = self.shared.catalog();
            catalog.suspects = catalog.segments.keys().copied().collect();
        }

        self.shared.record_outcome(result.as_ref().err());
        result
    }

    fn work(&mut self) -> io::Result<bool> {
        self.clean_up()?;
        Ok(self.repair()? || self.seal()? || self.sync()? || self.append()? || self.fill())
    }

    /// Deletes the segments that have no retained revision.
    fn clean_up(&mut self) -> io::Result<()> {
        let (compacted, unused) = {
            let mut catalog = self.shared.catalog();
            let compacted = catalog.compacted;
            if self.cleaned == Some(compacted) {
                return Ok(());
            }

            let early = InjectedBug::ArchiveDeletedEarly.is_on();
            catalog.parts.retain(|part| part.run.last > compacted && !(early && part.run.after < compacted));
            let used: BTreeSet<u64> = catalog.parts.iter().map(|part| part.segment).collect();
            let unused: Vec<u64> = catalog.segments.keys().copied().filter(|it| !used.contains(it)).collect();
            (compacted, unused)
        };

        for number in unused {
            // An open file would keep its space.
            self.active.take_if(|active| active.number == number);
            for kind in [FileKind::NewIndex, FileKind::Index, FileKind::Blocks] {
                self.shared.directory.remove(number, kind)?;
            }
            self.shared.catalog().segments.remove(&number);
            self.shared.counters.deleted_segments.fetch_add(1, Ordering::Relaxed);
            priority::pause_if_due();
        }

        self.trim(compacted);
        self.cleaned = Some(compacted);
        Ok(())
    }

    /// Subtracts the compacted changes from the oldest part, so that the archive's size and age are exact.
    fn trim(&self, compacted: Revision) {
        let location = {
            let catalog = self.shared.catalog();
            let Some(part) = catalog.parts.first().filter(|part| part.run.after < compacted) else { return };
            catalog.locate(part.run.after, part.run.last, Order::Ascending)
        };
        let mut seek = Seek::to_revision(location.after, compacted);
        // A failed read leads to a repair, and so to another attempt.
        if self.shared.read_at(&location, |reader| seek.pass(reader)).is_ok()
            && let Some(time) = seek.next_time
            && let Some(part) = self.shared.catalog().parts.first_mut()
        {
            part.run.after = seek.at;
            part.run.first_time = time;
            part.run.bytes = part.run.bytes.saturating_sub(seek.passed_bytes);
        }
    }

    /// Scans a segment in which a read has failed. What is not intact becomes a hole, and the index is rebuilt.
    fn repair(&mut self) -> io::Result<bool> {
        let Some(number) = self.shared.catalog().suspects.first().copied() else { return Ok(false) };
        if self.active.as_ref().is_some_and(|active| active.number == number) {
            self.close_active()?;
        }

        let last =
            self.shared.catalog().parts.iter().rfind(|part| part.segment == number).map(|it| it.run.last);
        let scanned = last.map(|last| segment::scan(&self.shared.directory, number, last));
        self.shared.catalog().suspects.remove(&number);
        let scanned = match scanned {
            Some(Ok(scanned)) => scanned,
            // An old file that cannot be opened must not keep new changes from being written.
            Some(Err(error)) => {
                let file = self.shared.directory.path_of(number, FileKind::Blocks);
                tracing::warn!(%error, file = %file.display(), "cannot check a history segment; trying again after the next failed read");
                return Ok(true);
            }
            None => {
                self.cleaned = None;
                return Ok(true);
            }
        };

        let mut catalog = self.shared.catalog();
        let holes_before = catalog.holes();
        catalog.parts.retain(|part| part.segment != number);
        catalog.segments.remove(&number);
        catalog.add_blocks(number, &scanned.blocks, scanned.length);
        let holes = catalog.holes();
        drop(catalog);

        for (after, upto) in holes.into_iter().filter(|hole| !holes_before.contains(hole)) {
            tracing::error!(
                file = %self.shared.directory.path_of(number, FileKind::Blocks).display(),
                first = after.next().0,
                last = upto.0,
                "history is damaged; these revisions cannot be read here until they are fetched from a peer or compacted"
            );
        }

        self.cleaned = None;
        Ok(true)
    }

    /// Writes the index of a segment that is no longer appended to.
    fn seal(&mut self) -> io::Result<bool> {
        if self.active.as_ref().is_some_and(|active| active.is_complete(self.shared.segment_bytes)) {
            self.close_active()?;
        }
        let active = self.active.as_ref().map(|active| active.number);
        let unsealed = self.shared.catalog().segments.iter().find_map(|(number, segment)| {
            Some((*number, segment.open.clone().filter(|_| Some(*number) != active)?, segment.length))
        });
        let Some((number, blocks, length)) = unsealed else { return Ok(false) };
        let index_bytes = index::write(&self.shared.directory, number, &blocks, length)?;
        self.shared.counters.written_bytes.fetch_add(index_bytes, Ordering::Relaxed);
        self.shared.counters.sealed_segments.fetch_add(1, Ordering::Relaxed);
        self.shared.catalog().segments.insert(number, Segment { length, index_bytes, open: None });
        Ok(true)
    }

    fn close_active(&mut self) -> io::Result<()> {
        if let Some(active) = &mut self.active {
            active.sync(&self.shared)?;
        }
        self.active = None;
        Ok(())
    }

    /// Syncs for a checkpoint, once the changes that it needs have left the queue.
    fn sync(&mut self) -> io::Result<bool> {
        let (wanted, is_written) = {
            let catalog = self.shared.catalog();
            (catalog.sync_wanted, catalog.sync_wanted <= catalog.queue_start())
        };
        if !is_written || wanted <= self.shared.status.borrow().synced {
            return Ok(false);
        }
        if let Some(active) = &mut self.active {
            active.sync(&self.shared)?;
        }
        self.shared.status.send_modify(|status| status.synced = wanted);
        Ok(true)
    }

    /// Writes a batch of queued changes. It waits for a full batch unless a checkpoint needs them.
    fn append(&mut self) -> io::Result<bool> {
        let batch: Vec<_> = {
            let catalog = self.shared.catalog();
            let is_due = catalog.queued_bytes > self.shared.batch_bytes as u64
                || catalog.queue_start() < catalog.sync_wanted;
            if !is_due {
                return Ok(false);
            }
            let count = block::count_fitting(catalog.queue.iter(), self.shared.batch_bytes);
            catalog.queue.range(..count).cloned().collect()
        };
        let Some(last) = batch.last().map(|change| change.revision) else { return Ok(false) };

        let active = match self.active.take() {
            Some(active) => active,
            None => self.create_segment()?,
        };
        let active = self.active.insert(active);
        let known = active.blocks.len();
        active.append(&self.shared, &batch).inspect_err(|_| self.cleaned = None)?;

        let mut catalog = self.shared.catalog();
        catalog.add_blocks(active.number, &active.blocks[known..], active.length);
        if catalog.compacted >= batch[0].revision {
            self.cleaned = None;
        }
        let written = catalog.dequeue(last);
        self.shared.publish_queue(&catalog);

        drop(catalog);
        drop((written, batch));
        Ok(true)
    }

    fn create_segment(&mut self) -> io::Result<SegmentWriter> {
        let segment = SegmentWriter::create(&self.shared.directory, self.next_number)?;
        self.next_number += 1;
        // Registered while it is empty, so that it is deleted if no block is ever written.
        self.shared.catalog().add_blocks(segment.number, &[], 0);
        Ok(segment)
    }

    /// Writes changes that were fetched from a peer. A failure concerns only the caller of `fill`.
    fn fill(&mut self) -> bool {
        let Some((changes, done)) = lock(&self.shared.fills).pop_front() else { return false };
        let _ = done.send(self.write_fetched(changes));
        self.cleaned = None;
        true
    }

    fn write_fetched(&mut self, mut changes: Vec<Arc<Change>>) -> io::Result<()> {
        let holes = self.shared.catalog().holes();
        changes.retain(|it| holes.iter().any(|(after, upto)| *after < it.revision && it.revision <= *upto));
        if changes.is_empty() {
            return Ok(());
        }
        let mut segment = self.create_segment()?;
        let mut rest = &changes[..];
        while !rest.is_empty() {
            let batch = &rest[..block::count_fitting(rest.iter(), self.shared.batch_bytes)];
            segment.append(&self.shared, batch)?;
            rest = &rest[batch.len()..];
        }
        segment.sync(&self.shared)?;
        self.shared.catalog().add_blocks(segment.number, &segment.blocks, segment.length);
        self.shared.counters.fetched_changes.fetch_add(changes.len() as u64, Ordering::Relaxed);
        Ok(())
    }
}

/// Ends the waits of checkpoints, fills and [`super::Archive::close`], even if the thread has panicked.
impl Drop for ArchiveWriter {
    fn drop(&mut self) {
        self.active = None;
        self.shared.status.send_modify(|status| {
            status.is_closed = true;
            if !self.shared.is_closing.load(Ordering::Acquire) {
                let reason = "the history archive's thread has ended: see the log above, and report it";
                status.failure.get_or_insert_with(|| reason.into());
            }
        });
        lock(&self.shared.fills).clear();
    }
}
