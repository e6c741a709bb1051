//! Reads the changes that have a selected event, in either direction, a bounded number at a time.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use coracle_store::limits::CHANGE_BYTES;
use coracle_store::{Change, Event, HistoryError, HistorySlice, Order, Revision, Selection};

use super::Archive;
use super::block::BlockInfo;
use super::index::{KeyRange, in_order};
use super::reader::{Changes, Reader, SegmentReader};

/// One call ends when it has examined this many events.
const MAX_EVENTS: usize = 8192;
/// One call ends when it has read blocks with this many bytes of changes.
const MAX_READ_BYTES: u64 = 4 << 20;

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
    /// A change may lack events that are not selected.
    only_selected: bool,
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
    fn new(order: Order, selections: Option<&[Selection]>, max_bytes: usize) -> Self {
        Self {
            selections: selections.map(<[_]>::to_vec),
            only_selected: false,
            order,
            max_bytes,
            changes: Vec::new(),
            bytes: 0,
            events: 0,
            border: Revision(0),
            too_large: None,
        }
    }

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
        let after = reader.after;
        let last = reader.last;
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
        let candidates = self.candidate_blocks(segment)?;
        if candidates.as_ref().is_some_and(BTreeSet::is_empty) {
            return Ok(true);
        }

        let is_candidate = |position: &usize| candidates.as_ref().is_none_or(|it| it.contains(position));
        let blocks = segment.blocks()?;
        let mut unread = blocks.partition_point(|it| it.run.last <= after)
            ..blocks.partition_point(|it| it.run.after < last);
        let positions: Vec<usize> = match &candidates {
            Some(candidates) => candidates.iter().copied().collect(),
            None => unread.clone().collect(),
        };

        let mut read = 0;
        for position in in_order(positions.into_iter(), self.order) {
            if !unread.contains(&position) {
                continue;
            }
            if read >= MAX_READ_BYTES || self.is_done() {
                return Ok(false);
            }

            let run = blocks[position].run;
            let group = pieces_of_change(&blocks, position);
            unread = if self.order == Order::Ascending {
                group.end..unread.end
            } else {
                unread.start..group.start
            };

            let is_trimmed = self.only_selected || self.is_oversized(run.bytes);
            let wanted: Vec<_> =
                group.clone().filter(|it| !is_trimmed || is_candidate(it)).map(|it| blocks[it]).collect();
            read += run.bytes / group.len() as u64 * wanted.len() as u64;
            let changes = if group.len() == 1 {
                self.read_block(segment, &blocks[position])?
            } else {
                self.read_pieces(segment, &wanted, is_trimmed)?.into_iter().collect()
            };

            if self.too_large.is_some() || !self.examine(&changes) {
                return Ok(false);
            }
        }

        Ok(true)
    }

    /// Returns the positions of the blocks that can have a selected event, or `None` if the index cannot narrow them.
    fn candidate_blocks(&self, segment: &SegmentReader<'_>) -> io::Result<Option<BTreeSet<usize>>> {
        let ranges: Option<Vec<_>> =
            self.selections.as_ref().and_then(|all| all.iter().map(KeyRange::of).collect());
        Ok(ranges.map(|ranges| segment.blocks_with(&ranges)).transpose()?.flatten())
    }

    fn read_block(&self, segment: &mut SegmentReader<'_>, block: &BlockInfo) -> io::Result<Vec<Arc<Change>>> {
        match self.selections.as_ref().filter(|_| self.only_selected) {
            // Only its records show whether an event concerns a session.
            Some(all) => segment.read_block(
                block,
                Some(&|key| all.iter().any(|it| matches!(it, Selection::Session(_)) || it.contains(key))),
            ),
            None => segment.read_block(block, None),
        }
    }

    /// Joins the pieces of a change. With `is_trimmed`, it keeps only the selected events.
    fn read_pieces(
        &mut self,
        segment: &mut SegmentReader<'_>,
        blocks: &[BlockInfo],
        is_trimmed: bool,
    ) -> io::Result<Option<Arc<Change>>> {
        let mut pieces = Vec::new();
        let mut bytes = 0;

        for block in blocks {
            for piece in self.read_block(segment, block)? {
                let piece =
                    if is_trimmed { self.selected_events(&piece) } else { Arc::unwrap_or_clone(piece) };
                // Without the author, whom every piece repeats.
                bytes += (piece.bytes() - piece.piece([]).bytes()) as u64;
                pieces.push(piece);
            }

            if self.is_oversized(bytes) {
                self.too_large = Some(block.run.last);
                return Ok(None);
            }
        }

        Ok(Change::join(&pieces).map(Arc::new))
    }
}

/// Returns the positions of all pieces of the change in the block at `position`. A block of whole changes is alone.
fn pieces_of_change(blocks: &[BlockInfo], position: usize) -> Range<usize> {
    let run = blocks[position].run;
    let is_piece = |block: &&BlockInfo| block.run == run;
    let before = blocks[..position].iter().rev().take_while(is_piece).count();
    position - before..position + blocks[position..].iter().take_while(is_piece).count()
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
        let scan = self.scan((after, upto), Scan::new(Order::Ascending, Some(selections), max_bytes)).await?;
        Ok(ChangeRun { changes: scan.changes, scanned_to: scan.border })
    }

    /// Like [`Self::changes_after`], but a change may lack its annotations and the events that are not selected.
    ///
    /// # Errors
    /// As [`Self::changes_after`].
    pub async fn events_after(
        &self,
        after: Revision,
        upto: Revision,
        selections: &[Selection],
        max_bytes: usize,
    ) -> Result<ChangeRun, HistoryError> {
        let scan = Scan { only_selected: true, ..Scan::new(Order::Ascending, Some(selections), max_bytes) };
        let scan = self.scan((after, upto), scan).await?;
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
            self.scan((after, newest), Scan::new(Order::Descending, Some(selections), max_bytes)).await?;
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
        match self.scan(range, Scan::new(Order::Descending, None, max_bytes)).await {
            // The damage may be in an older block, and must not hide the intact changes after it.
            Err(_) => Ok(self.scan(range, Scan::new(Order::Descending, None, 0)).await?.changes),
            Ok(scan) => Ok(scan.changes),
        }
    }

    async fn scan(&self, (after, upto): (Revision, Revision), mut scan: Scan) -> Result<Scan, HistoryError> {
        let order = scan.order;
        scan.border = if order == Order::Ascending { after } else { upto };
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
