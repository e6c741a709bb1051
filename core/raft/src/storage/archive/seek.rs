//! Finds the revision at which a given amount or age of history ends. Whole segments and blocks are passed by their
//! totals, so that only the blocks at both ends are read.

use std::io;

use coracle_store::{HistoryError, Order, Revision, Timestamp};

use super::Archive;
use super::block::Run;
use super::catalog::Source;
use super::reader::{Changes, Reader};

/// How much of the oldest history must be removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Excess {
    pub changes: u64,
    /// As [`coracle_store::Change::bytes`] counts.
    pub bytes: u64,
    /// Every change with an earlier time.
    pub before: Timestamp,
}

/// A position that moves forward until it has passed an [`Excess`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Seek {
    pub at: Revision,
    pub passed_bytes: u64,
    /// The time of the change after `at`, once the position is final.
    pub next_time: Option<Timestamp>,
    until: Revision,
    bytes: u64,
    before: Timestamp,
}

impl Seek {
    fn new(at: Revision, Excess { changes, bytes, before }: Excess) -> Self {
        Self {
            at,
            passed_bytes: 0,
            next_time: None,
            until: Revision(at.0.saturating_add(changes)),
            bytes,
            before,
        }
    }

    pub fn to_revision(at: Revision, until: Revision) -> Self {
        Self::new(at, Excess { changes: until.0 - at.0, ..Excess::default() })
    }

    /// Returns whether the next change must be passed, given its time.
    fn must_pass(&self, time: Timestamp) -> bool {
        self.at < self.until || time < self.before || self.passed_bytes < self.bytes
    }

    /// Passes a run or stops before it, if its totals suffice to decide. Returns whether they did.
    fn decide(&mut self, run: &Run) -> bool {
        if run.after != self.at {
            return false;
        }
        if !self.must_pass(run.first_time) {
            self.next_time = Some(run.first_time);
            return true;
        }
        let bytes = self.passed_bytes.saturating_add(run.bytes);
        let is_single = run.last == run.after.next();
        let passes =
            is_single || run.last <= self.until || run.last_time < self.before || bytes <= self.bytes;
        if passes {
            self.at = run.last;
            self.passed_bytes = bytes;
        }
        passes
    }

    /// Moves through the revisions of `reader`, which start at the current position.
    pub fn pass(&mut self, reader: &mut Reader<'_>) -> io::Result<()> {
        match &mut reader.changes {
            Changes::Memory(changes) => self.pass_changes(changes),
            Changes::Segment(segment) => {
                for block in &*segment.blocks()? {
                    let is_next = block.run.after <= self.at && self.at < block.run.last;
                    let is_wanted = is_next && self.at < reader.last && self.next_time.is_none();
                    if is_wanted && (block.run.last > reader.last || !self.decide(&block.run)) {
                        self.pass_changes(&segment.read_block(block, None)?);
                    }
                }
            }
        }
        Ok(())
    }

    fn pass_changes(&mut self, changes: &[std::sync::Arc<coracle_store::Change>]) {
        for run in changes.chunks(1).filter_map(Run::of) {
            if self.next_time.is_none() {
                self.decide(&run);
            }
        }
    }
}

impl Archive {
    /// Returns the smallest compaction target from `after` on that removes all of `excess`, or the end of the archive.
    /// A hole has no bytes, and is as old as the change after it. If a read fails, the target is that much earlier.
    pub async fn cut(&self, after: Revision, excess: Excess) -> Revision {
        let end = self.shared.catalog().end;
        self.seek(Seek::new(after, excess), end).await.at
    }

    /// Returns the newest revision from `after` to `upto` whose time is at most `time`, or `after` if there is none.
    ///
    /// # Errors
    /// [`HistoryError::Missing`] if the result depends on changes that this node cannot read.
    pub async fn revision_at(
        &self,
        after: Revision,
        upto: Revision,
        time: Timestamp,
    ) -> Result<Revision, HistoryError> {
        let excess = Excess { before: Timestamp(time.0.saturating_add(1)), ..Excess::default() };
        let seek = self.seek(Seek::new(after, excess), upto).await;
        if seek.next_time.is_some() || seek.at >= upto { Ok(seek.at) } else { Err(HistoryError::Missing) }
    }

    /// Returns the time of a revision. It reads at most one block, however large the change is.
    ///
    /// # Errors
    /// [`HistoryError::Missing`] if this node cannot read the revision.
    pub async fn time_of(&self, revision: Revision) -> Result<Timestamp, HistoryError> {
        let seek = Seek::new(Revision(revision.0.saturating_sub(1)), Excess::default());
        self.seek(seek, revision).await.next_time.ok_or(HistoryError::Missing)
    }

    /// Moves up to `upto`. If it stops earlier without a `next_time`, the next change is missing.
    async fn seek(&self, mut seek: Seek, upto: Revision) -> Seek {
        while seek.at < upto && seek.next_time.is_none() {
            let location = self.shared.catalog().locate(seek.at, upto, Order::Ascending);
            match &location.source {
                Source::Hole(time) => {
                    if seek.passed_bytes >= seek.bytes && time.is_none_or(|time| time >= seek.before) {
                        seek.at = seek.until.clamp(seek.at, location.last);
                        if seek.at < location.last {
                            break;
                        }
                    }
                    seek.at = location.last;
                }
                Source::Segment(part, _)
                    if part.is_exact && part.run.last <= upto && seek.decide(&part.run) => {}
                _ => match self.read(location, move |reader| seek.pass(reader).map(|()| seek)).await {
                    Ok(moved) if moved.at > seek.at || moved.next_time.is_some() => seek = moved,
                    _ => break,
                },
            }
        }

        seek
    }
}
