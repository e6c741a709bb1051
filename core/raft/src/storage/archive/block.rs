//! Encodes blocks. A block holds either consecutive whole changes, or one piece of a change that is larger than a block.

use std::io;
use std::sync::Arc;

use coracle_store::checkpoint::chunk::{KeyFilter, ReadRecord, decode_block};
use coracle_store::{Change, Key, Record, Revision, Timestamp};
use minicbor::{Decode, Encode, decode};

use super::frame::{FrameBuffers, FrameFile, damaged};

/// The size of a block's changes, as [`Change::bytes`] counts, unless segments are too small for it. Reading one
/// event costs its whole block. Releases up to 0.1.3 wrote blocks of 64 KiB.
pub(super) const BLOCK_BYTES: usize = 4 * 1024;
/// The size of the changes that are written at once, unless segments are too small for it.
pub(super) const BATCH_BYTES: usize = 64 * 1024;
const TRAILER_BYTES: usize = 16;
/// A stored size above this is invalid, so that sums of sizes cannot overflow.
pub(super) const MAX_STORED_SIZE: u64 = 1 << 44;

/// A run of consecutive revisions: those after `after`, up to and including `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Run {
    #[n(0)]
    pub after: Revision,
    #[n(1)]
    pub last: Revision,
    #[n(2)]
    pub first_time: Timestamp,
    #[n(3)]
    pub last_time: Timestamp,
    /// The sum of [`Change::bytes`].
    #[n(4)]
    pub bytes: u64,
}

impl Run {
    /// Describes consecutive changes. Returns `None` if there are none.
    pub fn of<C: AsRef<Change>>(changes: &[C]) -> Option<Self> {
        let first = changes.first()?.as_ref();
        let last = changes.last()?.as_ref();
        Some(Self {
            after: Revision(first.revision.0.checked_sub(1)?),
            last: last.revision,
            first_time: first.time,
            last_time: last.time,
            bytes: changes.iter().map(|change| change.as_ref().bytes() as u64).sum(),
        })
    }

    /// Appends the run that directly follows this one.
    pub fn extend(&mut self, next: &Self) {
        self.last = next.last;
        self.last_time = next.last_time;
        self.bytes = self.bytes.saturating_add(next.bytes);
    }
}

/// Where a block is, and what it holds. All pieces of a change have the same run, which describes the whole change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct BlockInfo {
    #[n(0)]
    pub offset: u64,
    #[n(1)]
    pub run: Run,
}

/// Locates a piece in its change. A block of whole changes has the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Piece {
    /// The number of the change's events in earlier pieces.
    pub events_before: u32,
    /// The number of the change's events in later pieces.
    pub events_after: u32,
    /// The size of the whole change.
    pub change_bytes: u64,
}

impl Piece {
    /// Completes the payload of a block, which holds its encoded changes.
    pub fn append_to(self, payload: &mut Vec<u8>) {
        payload.extend(self.events_before.to_le_bytes());
        payload.extend(self.events_after.to_le_bytes());
        payload.extend(self.change_bytes.to_le_bytes());
    }
}

pub(super) struct Block {
    pub changes: Vec<Arc<Change>>,
    pub piece: Piece,
}

impl Block {
    /// Returns the block at `offset`, which has at least one change, and the offset after it.
    pub fn read(file: &FrameFile, offset: u64) -> io::Result<(Self, u64)> {
        Self::read_events(file, offset, &mut FrameBuffers::default(), None)
    }

    /// Like [`Self::read`]. With `only`, the changes lack their other events and their annotations.
    pub fn read_events(
        file: &FrameFile,
        offset: u64,
        buffers: &mut FrameBuffers,
        only: Option<KeyFilter<'_>>,
    ) -> io::Result<(Self, u64)> {
        let next = file.read_into(offset, buffers)?;

        let mut failure = None;
        let block = Self::decode(&buffers.payload, only, &mut |earlier, key, revision| {
            Self::read_record(file, earlier, key, revision).map(Some).map_err(|error| {
                failure = Some(error);
                decode::Error::message("an earlier block cannot be read")
            })
        });

        let block =
            block.ok_or_else(|| failure.unwrap_or_else(|| damaged("a block cannot be decoded", offset)))?;
        Ok((block, next))
    }

    /// Returns the record that `key` got at `revision`. It does not follow this block's references, which form chains.
    fn read_record(file: &FrameFile, offset: u64, key: &Key, revision: Revision) -> io::Result<Arc<Record>> {
        let (payload, _) = file.read(offset)?;
        let block = Self::decode(&payload, Some(&|other| other == key), &mut |_, _, _| Ok(None));

        let change = block.iter().flat_map(|block| &block.changes).find(|it| it.revision == revision);
        let record = change.and_then(|change| change.events.first()?.record.clone());
        record.ok_or_else(|| damaged("a block lacks a record that a later one refers to", offset))
    }

    fn decode(payload: &[u8], only: Option<KeyFilter<'_>>, read: ReadRecord<'_>) -> Option<Self> {
        let (changes, trailer) = payload.split_last_chunk::<TRAILER_BYTES>()?;
        let piece = Piece {
            events_before: u32::from_le_bytes(*trailer.first_chunk()?),
            events_after: u32::from_le_bytes(*trailer[4..].first_chunk()?),
            change_bytes: u64::from_le_bytes(*trailer.last_chunk()?),
        };
        let changes: Vec<Arc<Change>> =
            decode_block(changes, only, read).ok()?.into_iter().map(Into::into).collect();
        let is_dense =
            changes.windows(2).all(|two| two[0].revision.0.checked_add(1) == Some(two[1].revision.0));
        let is_valid =
            changes.first()?.revision > Revision(0) && (piece == Piece::default() || changes.len() == 1);
        (is_dense && is_valid && piece.change_bytes <= MAX_STORED_SIZE).then_some(Self { changes, piece })
    }
}

/// Counts the leading consecutive changes that fit into `max_bytes`. The first one counts even if it is larger.
pub(super) fn count_fitting<'a>(changes: impl Iterator<Item = &'a Arc<Change>>, max_bytes: usize) -> usize {
    let mut bytes = 0;
    let mut previous: Option<Revision> = None;
    let fits = |change: &&Arc<Change>| {
        bytes += change.bytes();
        previous.replace(change.revision).is_none_or(|it| bytes <= max_bytes && it.next() == change.revision)
    };
    changes.take_while(fits).count()
}

/// Merges the runs of adjacent blocks.
pub(super) fn runs<'a>(blocks: impl Iterator<Item = &'a BlockInfo>) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for block in blocks {
        match runs.last_mut() {
            // Another piece of the same change.
            Some(run) if run.last == block.run.last => {}
            Some(run) if run.last == block.run.after => run.extend(&block.run),
            _ => runs.push(block.run),
        }
    }
    runs
}
