//! Reads consecutive revisions from one place, either a segment or a slice of the queue. Reading a segment blocks.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use coracle_store::checkpoint::chunk::KeyFilter;
use coracle_store::{Change, HistoryError, InjectedBug, Order, Revision};

use super::Shared;
use super::block::{self, Block, BlockInfo};
use super::catalog::{Location, Source};
use super::frame::{FileKind, FrameBuffers, FrameFile, damaged, is_damage};
use super::index::{Entry, IndexFile, KeyRange, OpenIndex, Span, Summary, Visit};
use crate::runtime::files::OpenMode;
use crate::runtime::priority::pause_if_due;

/// A selection that covers more index pages than this has events in most blocks, so the index would not help.
const MAX_SELECTED_PAGES: usize = 16;

/// A reader of the revisions after `after`, up to and including `last`.
pub(super) struct Reader<'a> {
    pub after: Revision,
    pub last: Revision,
    pub changes: Changes<'a>,
}

pub(super) enum Changes<'a> {
    Memory(&'a [Arc<Change>]),
    Segment(SegmentReader<'a>),
}

pub(super) struct SegmentReader<'a> {
    shared: &'a Shared,
    number: u64,
    after: Revision,
    last: Revision,
    index: Index<'a>,
    file: Option<FrameFile>,
    buffers: FrameBuffers,
}

/// The decoded block list of a sealed segment. It takes about 250 kB.
#[derive(Clone)]
pub(super) struct BlockList {
    segment: u64,
    summary: Summary,
    blocks: Arc<[BlockInfo]>,
}

enum Index<'a> {
    Open(&'a OpenIndex),
    Sealed(IndexFile),
}

impl Shared {
    /// Runs `read` on a location. A segment in which it fails is scheduled for repair.
    pub(super) fn read_at<T>(
        &self,
        location: &Location,
        read: impl FnOnce(&mut Reader<'_>) -> io::Result<T>,
    ) -> Result<T, HistoryError> {
        let after = location.after;
        let last = location.last;
        let in_memory = |changes| Reader { after, last, changes: Changes::Memory(changes) };
        let (number, open) = match &location.source {
            Source::Queue(changes) => {
                return read(&mut in_memory(changes)).map_err(|_| HistoryError::Missing);
            }
            Source::Hole(_) if InjectedBug::HoleReadAsEmpty.is_on() => {
                return read(&mut in_memory(&[])).map_err(|_| HistoryError::Missing);
            }
            Source::Hole(_) => return Err(HistoryError::Missing),
            Source::Segment(part, open) => (part.segment, open),
        };

        let result = (|| {
            let index = match open {
                Some(open) => Index::Open(open),
                None => Index::Sealed(IndexFile::open(&self.directory, number)?),
            };
            // A repair may have replaced the index since the location was looked up.
            if let Index::Sealed(index) = &index
                && !index.summary.runs.iter().any(|run| run.after <= after && last <= run.last)
            {
                return Err(damaged("an index lacks revisions of its segment", 0));
            }

            let segment = SegmentReader {
                shared: self,
                number,
                after,
                last,
                index,
                file: None,
                buffers: FrameBuffers::default(),
            };
            read(&mut Reader { after, last, changes: Changes::Segment(segment) })
        })();

        result.map_err(|error| {
            self.report_failed_read(number, &error);
            HistoryError::Missing
        })
    }

    fn report_failed_read(&self, number: u64, error: &io::Error) {
        let mut catalog = self.catalog();
        // A segment that was compacted during the read is not damaged.
        if catalog.retained_parts().iter().any(|part| part.segment == number)
            && catalog.suspects.insert(number)
        {
            drop(catalog);
            self.counters.damaged_blocks.fetch_add(1, Ordering::Relaxed);
            let file = self.directory.path_of(number, FileKind::Blocks);
            tracing::warn!(%error, file = %file.display(), "cannot read a history segment or its index; checking the segment");
            self.wake.notify();
        }
    }
}

impl SegmentReader<'_> {
    /// Returns all blocks of the segment.
    pub fn blocks(&self) -> io::Result<Arc<[BlockInfo]>> {
        let index = match &self.index {
            Index::Open(blocks) => return Ok(blocks.iter().map(|block| block.info).collect()),
            Index::Sealed(index) => index,
        };
        // A repair that loses blocks changes the summary.
        let is_current = |it: &&BlockList| it.segment == self.number && it.summary == index.summary;
        if let Some(known) = self.shared.block_lists.find(|all| all.iter().find(is_current)) {
            return Ok(known.blocks);
        }
        let summary = index.summary.clone();
        let blocks = Arc::<[_]>::from(index.blocks()?);
        self.shared.block_lists.add(BlockList { segment: self.number, summary, blocks: blocks.clone() });
        Ok(blocks)
    }

    /// Returns the changes of a block that this reader covers. See [`Block::read_events`] for `only`.
    pub fn read_block(
        &mut self,
        info: &BlockInfo,
        only: Option<KeyFilter<'_>>,
    ) -> io::Result<Vec<Arc<Change>>> {
        pause_if_due();
        let file = match self.file.take() {
            Some(file) => file,
            None => self.shared.directory.open(self.number, FileKind::Blocks, OpenMode::Read)?,
        };
        self.shared.counters.blocks_read.fetch_add(1, Ordering::Relaxed);

        let mut changes =
            match Block::read_events(self.file.insert(file), info.offset, &mut self.buffers, only) {
                Err(error) if is_damage(&error) && InjectedBug::DamagedBlockAccepted.is_on() => {
                    return Ok(Vec::new());
                }
                read => read?.0.changes,
            };

        if !block::Run::of(&changes)
            .is_some_and(|run| run.after == info.run.after && run.last >= info.run.last)
        {
            return Err(damaged("a block has other revisions than its index says", info.offset));
        }

        changes.retain(|change| self.after < change.revision && change.revision <= self.last);
        Ok(changes)
    }

    /// Passes the index entries of `range` that this reader covers to `visit`. An open segment passes all of them in no
    /// particular order, whatever `visit` returns.
    pub fn visit(
        &self,
        range: &KeyRange,
        order: Order,
        mut visit: impl FnMut(Entry<'_>) -> Visit,
    ) -> io::Result<()> {
        let mut visit = |entry: Entry<'_>| if self.covers(&entry) { visit(entry) } else { Visit::NextEntry };
        match &self.index {
            Index::Sealed(index) => index.visit(&index.pages()?, range, order, &mut visit),
            Index::Open(blocks) => {
                for entry in self.open_entries(blocks).filter(|entry| range.contains(entry.key)) {
                    visit(entry);
                }
                Ok(())
            }
        }
    }

    /// Returns the positions of the blocks that have a key of any of `ranges`, or `None` if any block may have one.
    pub fn blocks_with(&self, ranges: &[KeyRange]) -> io::Result<Option<BTreeSet<usize>>> {
        let mut found = BTreeSet::new();
        let mut add = |entry: Entry<'_>| {
            found.extend(self.covers(&entry).then_some(entry.block as usize));
            Visit::NextEntry
        };

        match &self.index {
            Index::Open(blocks) => {
                for entry in
                    self.open_entries(blocks).filter(|it| ranges.iter().any(|range| range.contains(it.key)))
                {
                    add(entry);
                }
            }
            Index::Sealed(index) => {
                let pages = index.pages()?;
                if ranges.iter().any(|range| pages.of(range).len() > MAX_SELECTED_PAGES) {
                    return Ok(None);
                }
                for range in ranges {
                    index.visit(&pages, range, Order::Ascending, &mut add)?;
                }
            }
        }

        for range in ranges {
            let Some(spans) = self.spans_on_pages(range, MAX_SELECTED_PAGES)? else { return Ok(None) };
            found.extend(spans.iter().map(|span| span.block as usize));
        }
        Ok(Some(found))
    }

    /// Returns the spans that overlap `range`, each with its block, if this reader covers some of that block.
    pub fn spans(&self, range: &KeyRange) -> io::Result<Vec<(Span, BlockInfo)>> {
        let spans = self.spans_on_pages(range, usize::MAX)?.unwrap_or_default();
        if spans.is_empty() {
            return Ok(Vec::new());
        }

        let blocks = self.blocks()?;
        let mut covered = Vec::new();
        for span in spans {
            let block = blocks.get(span.block as usize).ok_or_else(|| damaged("a span has no block", 0))?;
            if self.overlaps(block) {
                covered.push((span, *block));
            }
        }
        Ok(covered)
    }

    /// Returns `None` if a sealed segment has the spans on more than `max_pages` pages.
    fn spans_on_pages(&self, range: &KeyRange, max_pages: usize) -> io::Result<Option<Vec<Span>>> {
        match &self.index {
            Index::Sealed(index) => index.spans(range, max_pages),
            Index::Open(blocks) => {
                let spans =
                    blocks.iter().filter(|block| self.overlaps(&block.info)).flat_map(|block| &block.spans);
                Ok(Some(spans.filter(|span| span.overlaps(range)).cloned().collect()))
            }
        }
    }

    fn overlaps(&self, block: &BlockInfo) -> bool {
        block.run.last > self.after && block.run.after < self.last
    }

    fn covers(&self, entry: &Entry<'_>) -> bool {
        self.after < entry.revision && entry.revision <= self.last
    }

    fn open_entries<'a>(&self, blocks: &'a OpenIndex) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let after = self.after;
        let last = self.last;
        let covered =
            blocks.iter().filter(move |block| block.info.run.last > after && block.info.run.after < last);
        covered.flat_map(|block| block.entries())
    }
}
