//! Reads the changes that have a selected event, in either direction, a bounded number at a time.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use coracle_store::limits::CHANGE_BYTES;
use coracle_store::{Change, Event, HistoryError, HistorySlice, Order, Revision, Selection};

use super::Archive;
use super::block::BlockInfo;
use super::index::{KeyRange, in_order};
use super::reader::{Changes, Reader, SegmentReader};

/// One call ends when it has examined this many events.
const MAX_EVENTS: usize = 8192;
/// One call ends when it has read this many blocks.
const MAX_BLOCKS: usize = 64;

/// The selected changes among consecutive revisions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeRun {
    /// The changes that have a selected event, oldest first.
    pub changes: Vec<Arc<Change>>,
    /// The last revision that was examined. The next call continues after it.
    pub scanned_to: Revision,
}

/// The state of one call.
struct Scan {
    /// `None` selects every change, in full even if it is larger than [`CHANGE_BYTES`].
    selections: Option<Vec<Selection>>,
    order: Order,
    max_bytes: usize,
    changes: Vec<Arc<Change>>,
    bytes: usize,
    events: usize,
    /// The border between the examined revisions and the others. It is the last revision of the older side.
    border: Revision,
    /// The scan has stopped at this change, whose selected events are too large to return.
    too_large: Option<Revision>,
}

impl Scan {
    fn is_done(&self) -> bool {
        let is_full = !self.changes.is_empty() && self.bytes >= self.max_bytes;
        is_full || self.events >= MAX_EVENTS || self.too_large.is_some()
    }

    fn selects(&self, event: &Event) -> bool {
        self.selections.as_ref().is_none_or(|all| all.iter().any(|selection| selection.matches(event)))
    }

    fn selected_events(&self, change: &Change) -> Change {
        change.piece((0..change.events.len()).filter(|position| self.selects(&change.events[*position])))
    }

    fn is_oversized(&self, bytes: u64) -> bool {
        self.selections.is_some() && bytes > CHANGE_BYTES as u64
    }

    /// Marks the revisions of `(after, last]` as examined.
    fn pass(&mut self, after: Revision, last: Revision) {
        self.border = if self.order == Order::Ascending { last } else { after };
    }

    /// Examines consecutive changes. Returns whether it got through all of them.
    fn examine(&mut self, changes: &[Arc<Change>]) -> bool {
        for change in in_order(changes.iter(), self.order) {
            if self.is_done() {
                return false;
            }
            self.events += change.events.len();
            if self.selections.is_none() || change.events.iter().any(|event| self.selects(event)) {
                let mut change = change.clone();
                if self.is_oversized(change.bytes() as u64) {
                    change = Arc::new(self.selected_events(&change));
                }
                if self.is_oversized(change.bytes() as u64) {
                    self.too_large = Some(change.revision);
                    return false;
                }
                self.bytes += change.bytes();
                self.changes.push(change);
            }
            self.pass(Revision(change.revision.0 - 1), change.revision);
        }
        true
    }

    fn run(&mut self, reader: &mut Reader<'_>) -> io::Result<()> {
        let (after, last) = (reader.after, reader.last);
        let is_complete = match &mut reader.changes {
            Changes::Memory(changes) => self.examine(changes),
            Changes::Segment(segment) => self.examine_segment(segment, after, last)?,
        };
        if is_complete {
            self.pass(after, last);
        }
        Ok(())
    }

    fn examine_segment(
        &mut self,
        segment: &mut SegmentReader<'_>,
        after: Revision,
        last: Revision,
    ) -> io::Result<bool> {
        let ranges: Option<Vec<_>> =
            self.selections.as_ref().and_then(|all| all.iter().map(KeyRange::of).collect());
        let candidates = ranges.map(|ranges| segment.blocks_with(&ranges)).transpose()?.flatten();
        if candidates.as_ref().is_some_and(BTreeSet::is_empty) {
            return Ok(true);
        }
        let is_candidate = |position: &usize| candidates.as_ref().is_none_or(|it| it.contains(position));
        let mut blocks: Vec<_> = segment.blocks()?.into_iter().enumerate().collect();
        blocks.retain(|(_, block)| block.run.last > after && block.run.after < last);
        let mut read = 0;
        // The pieces of one change form a group.
        for group in in_order(blocks.chunk_by(|(_, one), (_, next)| one.run == next.run), self.order) {
            if !group.iter().any(|(position, _)| is_candidate(position)) {
                continue;
            }
            if read >= MAX_BLOCKS || self.is_done() {
                return Ok(false);
            }
            read += group.len();
            let changes = match group {
                [(_, block)] => segment.read_block(block)?,
                _ => self.read_pieces(segment, group, &is_candidate)?.into_iter().collect(),
            };
            if self.too_large.is_some() || !self.examine(&changes) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Joins the pieces of a change. Of an oversized change, it keeps only the selected events.
    fn read_pieces(
        &mut self,
        segment: &mut SegmentReader<'_>,
        blocks: &[(usize, BlockInfo)],
        is_candidate: &dyn Fn(&usize) -> bool,
    ) -> io::Result<Option<Arc<Change>>> {
        let run = blocks[0].1.run;
        let is_oversized = self.is_oversized(run.bytes);
        let (mut pieces, mut bytes) = (Vec::new(), 0);
        for (_, block) in blocks.iter().filter(|(position, _)| !is_oversized || is_candidate(position)) {
            for piece in segment.read_block(block)? {
                let piece =
                    if is_oversized { self.selected_events(&piece) } else { Arc::unwrap_or_clone(piece) };
                // Without the author, whom every piece repeats.
                bytes += (piece.bytes() - piece.piece([]).bytes()) as u64;
                pieces.push(piece);
            }
            if self.is_oversized(bytes) {
                self.too_large = Some(run.last);
                return Ok(None);
            }
        }
        Ok(Change::join(&pieces).map(Arc::new))
    }
}

impl Archive {
    /// Returns the selected changes at the start of `(after, upto]`. It stops after the change that reaches
    /// `max_bytes`, or earlier. Of a change above [`CHANGE_BYTES`], only the selected events are returned.
    ///
    /// # Errors
    /// [`HistoryError::Missing`], or [`HistoryError::Compacted`] with the revision of a change whose selected events
    /// exceed [`CHANGE_BYTES`].
    pub async fn changes_after(
        &self,
        after: Revision,
        upto: Revision,
        selections: &[Selection],
        max_bytes: usize,
    ) -> Result<ChangeRun, HistoryError> {
        let scan = self.scan((after, upto), Order::Ascending, Some(selections.to_vec()), max_bytes).await?;
        Ok(ChangeRun { changes: scan.changes, scanned_to: scan.border })
    }

    /// Like [`Self::changes_after`], but from the end of `(after, newest]` and newest first.
    ///
    /// # Errors
    /// As [`Self::changes_after`].
    pub async fn changes_up_to(
        &self,
        after: Revision,
        newest: Revision,
        selections: &[Selection],
        max_bytes: usize,
    ) -> Result<HistorySlice, HistoryError> {
        let scan =
            self.scan((after, newest), Order::Descending, Some(selections.to_vec()), max_bytes).await?;
        let older = (scan.border > after).then_some(scan.border);
        // An index lookup that finds nothing still counts as work.
        Ok(HistorySlice { changes: scan.changes, events: scan.events.max(1), older })
    }

    /// Returns consecutive changes at the end of `(after, newest]`, newest first and whole, for a peer. There is at
    /// least one, unless the range is empty.
    ///
    /// # Errors
    /// [`HistoryError::Missing`] if this node cannot read `newest`.
    pub async fn whole_changes(
        &self,
        after: Revision,
        newest: Revision,
        max_bytes: usize,
    ) -> Result<Vec<Arc<Change>>, HistoryError> {
        let range = (after, newest);
        match self.scan(range, Order::Descending, None, max_bytes).await {
            // The damage may be in an older block, and must not hide the intact changes after it.
            Err(_) => Ok(self.scan(range, Order::Descending, None, 0).await?.changes),
            Ok(scan) => Ok(scan.changes),
        }
    }

    async fn scan(
        &self,
        (after, upto): (Revision, Revision),
        order: Order,
        selections: Option<Vec<Selection>>,
        max_bytes: usize,
    ) -> Result<Scan, HistoryError> {
        let start = if order == Order::Ascending { after } else { upto };
        let changes = Vec::new();
        let mut scan = Scan {
            selections,
            order,
            max_bytes,
            changes,
            bytes: 0,
            events: 0,
            border: start,
            too_large: None,
        };
        if after >= upto {
            return Ok(scan);
        }
        let location = self.shared.catalog().locate(after, upto, order);
        let scan = self.read(location, move |reader| scan.run(reader).map(|()| scan)).await?;
        match scan.too_large {
            Some(revision) if scan.changes.is_empty() => Err(HistoryError::Compacted(revision)),
            _ => Ok(scan),
        }
    }
}
