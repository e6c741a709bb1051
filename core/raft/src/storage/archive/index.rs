//! Finds the events of a key range in a segment without reading its blocks.
//!
//! An open segment has its entries in memory, unsorted. Sealing sorts them by key and revision, and writes them to an
//! index file in pages. A lookup there reads the list of pages, and then only the pages of its range.
//!
//! The keys of messages have [spans] instead of entries.

mod sort;
mod spans;

use std::io;
use std::sync::Arc;

use coracle_store::{Change, Event, Key, KeyGroup, Order, Revision, Selection, cbor, session};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

pub(super) use self::spans::Span;
use self::spans::SpanPage;
use super::block::{self, BATCH_BYTES, BLOCK_BYTES, BlockInfo, MAX_STORED_SIZE, Run};
use super::frame::{Directory, FileKind, FrameFile, UnwrittenFrames, damaged};
use crate::runtime::files::OpenMode;
use crate::runtime::priority::pause_if_due;

/// The uncompressed size at which a page ends.
const PAGE_BYTES: usize = 8 * 1024;
/// Starts the trailer of an index with spans. Releases that do not know them reject such a file, and rebuild it.
const SPANS_MARKER: &[u8] = b"CHX2";

/// One event in the index.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry<'a> {
    pub key: &'a [u8],
    pub revision: Revision,
    /// The position of the event's block in its segment.
    pub block: u32,
    /// [`Self::ATTACHED`], [`Self::CREATED`], or two more than the length of the key's previous value.
    pub previous: u32,
}

impl<'a> Entry<'a> {
    /// The key is that of a session, and the event is of a key that is or was attached to the session.
    pub const ATTACHED: u32 = 0;
    /// The key did not exist before the event.
    pub const CREATED: u32 = 1;

    pub fn previous_of(event: &Event) -> u32 {
        let length = event.previous.as_ref().map(|record| record.value.len() + 2);
        length.map_or(Self::CREATED, |length| u32::try_from(length).unwrap_or(u32::MAX))
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.extend(u32::try_from(self.key.len()).expect("a key is shorter than 4 GiB").to_le_bytes());
        out.extend_from_slice(self.key);
        out.extend(self.revision.0.to_le_bytes());
        out.extend(self.block.to_le_bytes());
        out.extend(self.previous.to_le_bytes());
    }

    /// Removes the first entry from `bytes`.
    fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk()?;
        let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        let (revision, rest) = rest.split_first_chunk()?;
        let (block, rest) = rest.split_first_chunk()?;
        let (previous, rest) = rest.split_first_chunk()?;
        *bytes = rest;
        let block = u32::from_le_bytes(*block);
        let previous = u32::from_le_bytes(*previous);
        Some(Self { key, revision: Revision(u64::from_le_bytes(*revision)), block, previous })
    }
}

/// A block of an open segment, with its index entries.
pub(super) struct OpenBlock {
    pub info: BlockInfo,
    entries: Box<[u8]>,
    pub spans: Box<[Span]>,
}

/// The index of a segment that has no index file yet.
pub(super) type OpenIndex = Arc<Vec<Arc<OpenBlock>>>;

/// Returns the events of whole changes, for [`OpenBlock::new`].
pub(super) fn events_of(changes: &[Arc<Change>]) -> impl Iterator<Item = (Revision, &[Event])> + Clone {
    changes.iter().map(|change| (change.revision, &*change.events))
}

impl OpenBlock {
    /// Indexes the block at position `block` of its segment.
    pub fn new<'a>(
        info: BlockInfo,
        block: usize,
        changes: impl IntoIterator<Item = (Revision, &'a [Event])>,
        key_group: KeyGroup,
    ) -> Arc<Self> {
        let block = u32::try_from(block).expect("a segment has fewer than 2^32 blocks");
        let mut entries = Vec::with_capacity(BLOCK_BYTES / 2);
        let mut groups = Vec::new();
        for (revision, events) in changes {
            let mut add = |key: &Key, previous| {
                Entry { key: key.as_bytes(), revision, block, previous }.write(&mut entries);
            };

            let mut last_session = None;
            for event in events {
                match key_group(&event.key) {
                    Some(prefix) => Group::add(&mut groups, prefix, revision, event),
                    None => add(&event.key, Entry::previous_of(event)),
                }

                let [from, to] = [&event.previous, &event.record].map(|it| it.as_ref()?.session());
                for id in [from, to.filter(|_| to != from)].into_iter().flatten() {
                    // A batch of deliveries would otherwise repeat the same entry.
                    if last_session.replace(id) != Some(id) {
                        add(&session::key(id), Entry::ATTACHED);
                    }
                }
            }
        }

        let mut spans = Vec::new();
        for Group { first, last, only, .. } in groups {
            match only {
                Some((revision, previous)) => {
                    Entry { key: first.as_bytes(), revision, block, previous }.write(&mut entries);
                }
                None => spans.push(Span { first: first.clone(), last: last.clone(), block }),
            }
        }
        Arc::new(Self { info, entries: entries.as_slice().into(), spans: spans.into() })
    }

    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let mut bytes = &self.entries[..];
        std::iter::from_fn(move || Entry::take(&mut bytes))
    }
}

/// The events that one group of keys has in a block.
struct Group<'a> {
    prefix: &'a [u8],
    first: &'a Key,
    last: &'a Key,
    /// The revision and [`Entry::previous`] of its event, while it has only one. That gets an entry, which is more exact.
    only: Option<(Revision, u32)>,
}

impl<'a> Group<'a> {
    fn add(groups: &mut Vec<Self>, prefix: &'a [u8], revision: Revision, event: &'a Event) {
        let key = &event.key;
        let Some(group) = groups.iter_mut().rfind(|group| group.prefix == prefix) else {
            let only = Some((revision, Entry::previous_of(event)));
            return groups.push(Self { prefix, first: key, last: key, only });
        };

        group.only = None;
        if key > group.last {
            group.last = key;
        } else if key < group.first {
            group.first = key;
        }
    }
}

/// The keys from `start` up to but excluding `end`.
#[derive(Debug, Clone)]
pub(super) struct KeyRange {
    pub start: Vec<u8>,
    pub end: Option<Vec<u8>>,
}

impl KeyRange {
    pub fn single(key: &[u8]) -> Self {
        Self { start: key.to_vec(), end: Some(Self::successor(key)) }
    }

    /// Returns the first key after `key`.
    pub fn successor(key: &[u8]) -> Vec<u8> {
        [key, &[0]].concat()
    }

    /// Returns the keys under which the index has the selected events, or `None` for all keys.
    pub fn of(selection: &Selection) -> Option<Self> {
        let bytes = |key: &Key| key.as_bytes().to_vec();
        Some(match selection {
            Selection::All => return None,
            Selection::Key(key) => Self::single(key.as_bytes()),
            Selection::Session(id) => Self::single(session::key(*id).as_bytes()),
            Selection::Range { start, end } => Self { start: bytes(start), end: Some(bytes(end)) },
            Selection::Prefix(prefix) => {
                Self { start: prefix.clone(), end: Key::after_prefix(prefix).as_ref().map(bytes) }
            }
        })
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Returns whether a key from `first` to `last`, inclusive, can be in the range.
    fn overlaps(&self, first: &Key, last: &Key) -> bool {
        *self.start <= *last.as_bytes() && self.end.as_deref().is_none_or(|end| first.as_bytes() < end)
    }
}

/// Which entries a visitor still needs. It may get others too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visit {
    NextEntry,
    NextKey,
    Stop,
}

/// The last frame of an index file, and the only one that is read at startup.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Summary {
    /// The revisions that the segment holds, oldest first.
    #[n(0)]
    pub runs: Vec<Run>,
    /// The length of the segment file.
    #[n(1)]
    pub segment_bytes: u64,
    #[n(2)]
    blocks_offset: u64,
    #[n(3)]
    pages_offset: u64,
    /// The offset of the list of the pages of spans, if there are any.
    #[n(4)]
    span_pages_offset: Option<u64>,
}

impl Summary {
    fn marker(&self) -> &'static [u8] {
        if self.span_pages_offset.is_some() { SPANS_MARKER } else { &[] }
    }

    fn is_valid(&self) -> bool {
        self.segment_bytes <= MAX_STORED_SIZE
            && self.runs.iter().all(|run| run.after < run.last && run.bytes <= MAX_STORED_SIZE)
            && self.runs.windows(2).all(|two| two[0].last < two[1].after)
    }
}

/// Writes the index file of a segment, atomically, and returns its length. The segment must be synced.
pub(super) fn write(
    directory: &Directory,
    number: u64,
    blocks: &[Arc<OpenBlock>],
    segment_bytes: u64,
) -> io::Result<u64> {
    let mut entries = Vec::new();
    for block in blocks {
        entries.extend(block.entries());
        pause_if_due();
    }

    let file = directory.open(number, FileKind::NewIndex, OpenMode::Truncate)?;
    let mut frames = UnwrittenFrames::default();
    let mut offset = 0;
    let mut page = Vec::new();
    let mut pages: Vec<(ByteVec, u64)> = Vec::new();

    // The blocks are in revision order, and the sort is stable.
    for (position, entry) in sort::by_key(&entries).enumerate() {
        if page.is_empty() {
            pages.push((entry.key.to_vec().into(), offset));
        }
        entry.write(&mut page);
        if page.len() >= PAGE_BYTES || position + 1 == entries.len() {
            offset = file.encode(offset, &page, &mut frames)?;
            page.clear();
            pause_if_due();
        }
        if frames.bytes() >= BATCH_BYTES {
            file.write(&mut frames, offset)?;
        }
    }

    let spans: Vec<&Span> = blocks.iter().flat_map(|block| &block.spans).collect();
    let mut span_pages_offset = None;
    if !spans.is_empty() {
        let (list, end) = spans::encode(&file, offset, spans, &mut frames)?;
        span_pages_offset = Some(list);
        offset = end;
    }

    let blocks: Vec<BlockInfo> = blocks.iter().map(|block| block.info).collect();
    let pages_offset = file.encode(offset, &cbor::to_vec(&blocks), &mut frames)?;
    let summary_offset = file.encode(pages_offset, &cbor::to_vec(&pages), &mut frames)?;
    let summary = Summary {
        runs: block::runs(blocks.iter()),
        segment_bytes,
        blocks_offset: offset,
        pages_offset,
        span_pages_offset,
    };
    let end = file.encode(summary_offset, &cbor::to_vec(&summary), &mut frames)?;

    file.write(&mut frames, end)?;
    file.file.write_at(&[summary.marker(), &summary_offset.to_le_bytes()], end)?;
    file.file.sync()?;

    let path = |kind| directory.path_of(number, kind);
    directory.files.rename(&path(FileKind::NewIndex), &path(FileKind::Index))?;
    Ok(end + summary.marker().len() as u64 + 8)
}

fn read_cbor<T: for<'a> Decode<'a, ()>>(file: &FrameFile, offset: u64) -> io::Result<T> {
    minicbor::decode(&file.read(offset)?.0)
        .map_err(|_| damaged("a part of an index cannot be decoded", offset))
}

/// The open index file of a sealed segment.
pub(super) struct IndexFile {
    pub file: FrameFile,
    pub summary: Summary,
}

/// The first key and the offset of each page of an index file.
pub(super) struct Pages(Vec<(ByteVec, u64)>);

impl Pages {
    /// Returns the pages that may have keys of `range`.
    pub fn of(&self, range: &KeyRange) -> std::ops::Range<usize> {
        let before = |key: &[u8]| self.0.partition_point(|(first, _)| first.as_slice() < key);
        before(&range.start).saturating_sub(1)..range.end.as_deref().map_or(self.0.len(), before)
    }

    /// Returns whether a page is known to have no other key than `key`.
    fn has_only(&self, page: usize, key: &[u8]) -> bool {
        self.0.get(page..page + 2).is_some_and(|two| two.iter().all(|(first, _)| first.as_slice() == key))
    }
}

impl IndexFile {
    pub fn open(directory: &Directory, number: u64) -> io::Result<Self> {
        let file = directory.open(number, FileKind::Index, OpenMode::Read)?;
        let mut offset = [0; 8];
        file.read_exact(&mut offset, file.length.saturating_sub(8))?;
        // The offset has no checksum, but a wrong one does not lead to the last frame.
        let offset = u64::from_le_bytes(offset);
        let (payload, end) = file.read(offset)?;
        let summary = minicbor::decode(&payload).ok().filter(Summary::is_valid);
        match summary {
            Some(summary) if end + summary.marker().len() as u64 + 8 == file.length => {
                Ok(Self { file, summary })
            }
            _ => Err(damaged("an index has no valid summary", offset)),
        }
    }

    pub fn blocks(&self) -> io::Result<Vec<BlockInfo>> {
        let blocks: Vec<BlockInfo> = read_cbor(&self.file, self.summary.blocks_offset)?;
        // A reader would take revisions without a block for revisions without a selected event.
        if block::runs(blocks.iter()) != self.summary.runs {
            return Err(damaged(
                "the blocks of an index differ from its summary",
                self.summary.blocks_offset,
            ));
        }
        Ok(blocks)
    }

    pub fn pages(&self) -> io::Result<Pages> {
        read_cbor(&self.file, self.summary.pages_offset).map(Pages)
    }

    /// Returns the spans that overlap `range`, or `None` if they are on more than `max_pages` pages.
    pub fn spans(&self, range: &KeyRange, max_pages: usize) -> io::Result<Option<Vec<Span>>> {
        let Some(offset) = self.summary.span_pages_offset else { return Ok(Some(Vec::new())) };
        let mut pages: Vec<SpanPage> = read_cbor(&self.file, offset)?;
        pages.retain(|page| page.overlaps(range));
        if pages.len() > max_pages {
            return Ok(None);
        }

        let mut found = Vec::new();
        for page in pages {
            let spans: Vec<Span> = read_cbor(&self.file, page.offset)?;
            found.extend(spans.into_iter().filter(|span| span.overlaps(range)));
            pause_if_due();
        }
        Ok(Some(found))
    }

    /// Passes the entries of `range` to `visit`, ordered by key and revision.
    pub fn visit(
        &self,
        pages: &Pages,
        range: &KeyRange,
        order: Order,
        visit: &mut dyn FnMut(Entry<'_>) -> Visit,
    ) -> io::Result<()> {
        let mut finished_key = Vec::new();
        for page in in_order(pages.of(range), order) {
            if pages.has_only(page, &finished_key) {
                continue;
            }

            let offset = pages.0[page].1;
            let (payload, _) = self.file.read(offset)?;
            let mut bytes = &payload[..];
            let mut entries = Vec::new();
            while !bytes.is_empty() {
                let entry = Entry::take(&mut bytes);
                entries.push(entry.ok_or_else(|| damaged("an index page cannot be decoded", offset))?);
            }

            for entry in in_order(entries.into_iter(), order).filter(|entry| range.contains(entry.key)) {
                match visit(entry) {
                    Visit::NextEntry => {}
                    Visit::NextKey => entry.key.clone_into(&mut finished_key),
                    Visit::Stop => return Ok(()),
                }
            }
            pause_if_due();
        }

        Ok(())
    }
}

/// Iterates over ascending items in the given order.
pub(super) fn in_order<T>(
    mut items: impl DoubleEndedIterator<Item = T>,
    order: Order,
) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || if order == Order::Ascending { items.next() } else { items.next_back() })
}
