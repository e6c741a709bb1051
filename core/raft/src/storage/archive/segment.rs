//! Appends blocks to a segment file, and finds the valid blocks of a segment whose index is missing or wrong.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use coracle_store::checkpoint::chunk::{encode_block, encode_piece};
use coracle_store::{Change, Event, InjectedBug, Key, Record, Revision};

use super::Shared;
use super::block::{BATCH_BYTES, BLOCK_BYTES, Block, BlockInfo, Piece, Run, count_fitting};
use super::frame::{Directory, FileKind, FrameFile, MAGIC, UnwrittenFrames, is_damage};
use super::index::{OpenBlock, events_of};
use crate::runtime::files::OpenMode;
use crate::runtime::priority::pause_if_due;

/// How many bytes may be written between syncs. More would be queued ahead of the log's next fsync.
const UNSYNCED_BYTES: u64 = 512 * 1024;
/// The same while the queue is long, when waiting for syncs would limit the rate of writes.
const HURRIED_UNSYNCED_BYTES: u64 = 4 << 20;
/// A segment whose blocks are larger than this on average is not kept in the page cache. Such blocks fill it quickly, and
/// reading one from the disk is efficient.
const LARGE_BLOCK_BYTES: u64 = 64 * 1024;
/// A segment ends at this many batches, however small they are.
const MAX_BATCHES: usize = 1024;
/// The bytes that are searched at once for the next frame after a damaged one.
const SEARCH_BYTES: usize = 4096;
/// A value of this size is written once per segment. It fills its block, so following a reference reads nothing else.
const LARGE_VALUE_BYTES: usize = BLOCK_BYTES;

/// The large records that a segment has and that are not replaced yet, each with the offset of its block.
#[derive(Default)]
struct LargeRecords(BTreeMap<Key, (Weak<Record>, u64)>);

impl LargeRecords {
    fn update(&mut self, event: &Event, block: u64) {
        let is_large = |record: &Arc<Record>| record.value.len() >= LARGE_VALUE_BYTES;
        if let Some(record) = event.record.as_ref().filter(|record| is_large(record)) {
            self.0.insert(event.key.clone(), (Arc::downgrade(record), block));
        } else if event.previous.as_ref().is_some_and(is_large) {
            self.0.remove(&event.key);
        }
    }

    fn block_of(&self, key: &Key, record: &Arc<Record>) -> Option<u64> {
        let (written, block) = self.0.get(key)?;
        (written.as_ptr() == Arc::as_ptr(record)).then_some(*block)
    }
}

/// A segment that is being written.
pub(super) struct SegmentWriter {
    pub number: u64,
    pub blocks: Vec<Arc<OpenBlock>>,
    /// The offset after the last block.
    pub length: u64,
    file: FrameFile,
    /// The sum of [`Change::bytes`].
    bytes: u64,
    batches: usize,
    unsynced: u64,
    is_name_synced: bool,
    payload: Vec<u8>,
    /// The last blocks of the current batch, which are not written yet.
    frames: UnwrittenFrames,
    large: LargeRecords,
}

impl SegmentWriter {
    pub fn create(directory: &Directory, number: u64) -> io::Result<Self> {
        directory.files.create_dir(&directory.path)?;
        let file = directory.open(number, FileKind::Blocks, OpenMode::Truncate)?;
        Ok(Self {
            number,
            blocks: Vec::new(),
            length: 0,
            file,
            bytes: 0,
            batches: 0,
            unsynced: 0,
            is_name_synced: false,
            payload: Vec::new(),
            frames: UnwrittenFrames::default(),
            large: LargeRecords::default(),
        })
    }

    pub fn is_complete(&self, segment_bytes: u64) -> bool {
        self.bytes >= segment_bytes || self.batches >= MAX_BATCHES
    }

    /// Appends a batch of consecutive changes. After an error, the next call overwrites what was written.
    pub fn append(&mut self, shared: &Shared, batch: &[Arc<Change>]) -> io::Result<()> {
        let Some(run) = Run::of(batch) else { return Ok(()) };
        let before = (self.length, self.blocks.len());
        let written = self.append_blocks(shared, batch);
        if written.is_ok() {
            self.bytes += run.bytes;
            self.batches += 1;
        } else {
            self.length = before.0;
            self.blocks.truncate(before.1);
            self.frames = UnwrittenFrames::default();
            self.large = LargeRecords::default();
        }
        written
    }

    fn append_blocks(&mut self, shared: &Shared, mut rest: &[Arc<Change>]) -> io::Result<()> {
        let block_bytes = shared.batch_bytes.min(BLOCK_BYTES);
        loop {
            let changes = &rest[..count_fitting(rest.iter(), block_bytes)];
            let Some(run) = Run::of(changes) else { return self.flush(shared) };
            match changes {
                [change] if run.bytes > block_bytes as u64 && change.events.len() > 1 => {
                    self.append_pieces(shared, change, run, block_bytes)?;
                }
                _ => {
                    self.payload.clear();
                    encode_block(changes, &|key, record| self.large.block_of(key, record), &mut self.payload);
                    self.finish_block(shared, events_of(changes), Piece::default(), run)?;
                }
            }
            rest = &rest[changes.len()..];
        }
    }

    fn append_pieces(&mut self, shared: &Shared, change: &Change, run: Run, bytes: usize) -> io::Result<()> {
        let count = |events: usize| u32::try_from(events).map_err(io::Error::other);
        for positions in change.split(bytes) {
            let piece = Piece {
                events_before: count(positions.start)?,
                events_after: count(change.events.len() - positions.end)?,
                change_bytes: run.bytes,
            };
            self.payload.clear();
            let find = |key: &Key, record: &Arc<Record>| self.large.block_of(key, record);
            encode_piece(change, positions.clone(), &find, &mut self.payload);
            self.finish_block(shared, [(change.revision, &change.events[positions])], piece, run)?;
        }
        Ok(())
    }

    /// Adds the block whose changes have been encoded into the payload.
    fn finish_block<'a>(
        &mut self,
        shared: &Shared,
        events: impl IntoIterator<Item = (Revision, &'a [Event])> + Clone,
        piece: Piece,
        run: Run,
    ) -> io::Result<()> {
        if self.frames.bytes() >= BATCH_BYTES {
            self.flush(shared)?;
        }

        if shared.writes_values_once.load(Ordering::Relaxed) {
            for event in events.clone().into_iter().flat_map(|(_, events)| events) {
                self.large.update(event, self.length);
            }
        }

        piece.append_to(&mut self.payload);
        self.blocks.push(OpenBlock::new(
            BlockInfo { offset: self.length, run },
            self.blocks.len(),
            events,
            shared.directory.key_group,
        ));
        self.length = self.file.encode(self.length, &self.payload, &mut self.frames)?;
        shared.pause_unless_behind();
        Ok(())
    }

    fn flush(&mut self, shared: &Shared) -> io::Result<()> {
        let max_unsynced = if shared.must_hurry() { HURRIED_UNSYNCED_BYTES } else { UNSYNCED_BYTES };
        if self.unsynced >= max_unsynced {
            self.sync(shared)?;
        }
        let bytes = self.frames.bytes() as u64;
        self.file.write(&mut self.frames, self.length)?;
        self.unsynced += bytes;
        shared.counters.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Makes the blocks durable. A failure stops the archive, because a retry could succeed without the data.
    pub fn sync(&mut self, shared: &Shared) -> io::Result<()> {
        if self.unsynced > 0 && !InjectedBug::ArchiveNotSynced.is_on() {
            self.file.file.sync().inspect_err(|error| shared.fail(self.number, error))?;
            if !self.is_name_synced {
                // Retrying is safe here, and opening the directory may fail for lack of file descriptors.
                shared.directory.files.sync_dir(&shared.directory.path)?;
            }
            self.unsynced = 0;
            self.is_name_synced = true;
            if self.length > LARGE_BLOCK_BYTES * self.blocks.len() as u64 {
                self.file.file.release_cache();
            }
        }
        Ok(())
    }
}

/// The result of [`scan`].
#[derive(Default)]
pub(super) struct ScannedSegment {
    pub blocks: Vec<Arc<OpenBlock>>,
    pub length: u64,
}

/// Reads a whole segment, and indexes its intact changes up to revision `upto`. A missing file has none.
pub(super) fn scan(directory: &Directory, number: u64, upto: Revision) -> io::Result<ScannedSegment> {
    let file = match directory.open(number, FileKind::Blocks, OpenMode::Write) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ScannedSegment::default()),
        opened => opened?,
    };

    let mut blocks: Vec<Arc<OpenBlock>> = Vec::new();
    // The blocks before `complete` hold whole changes. Those after it hold the first `events` events of another one.
    let mut complete = 0;
    let mut events = 0;
    let mut offset = 0;

    while offset < file.length {
        pause_if_due();
        // An I/O error that repeats counts as damage, or one bad sector would make the whole segment unreadable.
        let read = Block::read(&file, offset)
            .or_else(|error| if is_damage(&error) { Err(error) } else { Block::read(&file, offset) });
        let Ok((Block { mut changes, piece }, next)) = read else {
            offset = next_magic(&file, offset + 1);
            continue;
        };

        let start = std::mem::replace(&mut offset, next);
        changes.retain(|change| change.revision <= upto);
        let Some(mut run) = Run::of(&changes) else { continue };
        if piece != Piece::default() {
            run.bytes = piece.change_bytes;
        }

        let continues = blocks.get(complete).is_some_and(|first| first.info.run == run);
        if !continues || piece.events_before as usize != events {
            blocks.truncate(complete);
            events = 0;
            // A failed write can leave older blocks behind those that replaced it.
            if piece.events_before > 0 || blocks.last().is_some_and(|last| last.info.run.last > run.after) {
                continue;
            }
        }

        blocks.push(OpenBlock::new(
            BlockInfo { offset: start, run },
            blocks.len(),
            events_of(&changes),
            directory.key_group,
        ));
        events += changes[0].events.len();
        if piece.events_after == 0 {
            complete = blocks.len();
            events = 0;
        }
    }

    blocks.truncate(complete);
    // The index that is written next must not refer to blocks that a power failure can still take. This also fails if
    // the reads failed because the whole disk has.
    file.file.sync()?;
    Ok(ScannedSegment { blocks, length: file.length })
}

/// Returns the first offset from `offset` on at which a frame may start.
fn next_magic(file: &FrameFile, mut offset: u64) -> u64 {
    let mut window = [0; SEARCH_BYTES];
    while offset < file.length {
        let read = file.file.read_at(&mut window, offset).unwrap_or(0);
        if let Some(at) = window[..read].windows(MAGIC.len()).position(|bytes| bytes == MAGIC) {
            return offset + at as u64;
        }
        offset += (SEARCH_BYTES - MAGIC.len() + 1) as u64;
        pause_if_due();
    }
    file.length
}
