//! Encodes the history for the checkpoint, as chunks of consecutive changes that can each be decoded alone.
//!
//! An event's previous record is omitted if the same chunk already has it as the new record of an earlier event. So a
//! hot key's value is written once per change, and an old chunk can still be deleted as a whole. The history archive
//! deletes whole files, so its blocks can also refer to a record in an earlier block.
//!
//! A change's annotations follow its events as an array, if it has any. The next change starts with a number, so the two
//! cannot be confused, and a chunk without annotations is the same as in versions that do not know them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use minicbor::data::Type;
use minicbor::decode::Error;
use minicbor::{Decoder, Encoder};

use crate::cbor::Appender;
use crate::command::FORMAT;
use crate::ids::{Key, Revision, Timestamp};
use crate::mvcc::annotations::{AnnotationPool, Annotations};
use crate::mvcc::hash;
use crate::mvcc::history::History;
use crate::mvcc::record::{Change, Event, Record};

/// The maximum estimated size of a chunk. The database allocates a power of two of pages for each value. This size is
/// just below one, and leaves space for the key, the checksums and an underestimate.
const CHUNK_BYTES: usize = 64 * 1024 - 512;

/// Encoded bytes per change, event and record, excluding keys and values, for revisions above 2^32.
const CHANGE_OVERHEAD: usize = 20;
const EVENT_OVERHEAD: usize = 6;
const RECORD_OVERHEAD: usize = 28;

/// Assigns changes to chunks as they are applied, so that the state lock need not be held to scan them again.
#[derive(Default)]
pub(crate) struct ChunkSplitter {
    /// The first revision of each chunk.
    starts: Vec<Revision>,
    /// The size of the last chunk.
    bytes: usize,
}

impl ChunkSplitter {
    pub fn push(&mut self, change: &Change) {
        let extended = self.starts.last().map(|first| self.bytes + encoded_bytes(change, *first));
        if let Some(bytes) = extended.filter(|bytes| *bytes <= CHUNK_BYTES) {
            self.bytes = bytes;
        } else {
            self.starts.push(change.revision);
            self.bytes = encoded_bytes(change, change.revision);
        }
    }

    /// Returns the chunks, without the changes that have left the tail. None of them is empty.
    pub fn split(&self, history: &History) -> Vec<Vec<Arc<Change>>> {
        let ends = self.starts.iter().skip(1).copied().chain([history.newest().next()]);
        let chunk = |(first, end): (&Revision, Revision)| {
            let from = history.changes_after(Revision(first.0 - 1));
            from.take_while(|change| change.revision < end).cloned().collect::<Vec<_>>()
        };
        self.starts.iter().zip(ends).map(chunk).filter(|chunk| !chunk.is_empty()).collect()
    }
}

/// Estimates the encoded size of a change in a chunk that starts at revision `first`.
fn encoded_bytes(change: &Change, first: Revision) -> usize {
    let record = |record: &Option<Arc<Record>>| {
        record.as_ref().map_or(0, |record| record.value.len() + RECORD_OVERHEAD)
    };
    let event = |event: &Event| {
        let here = event.previous.as_ref().is_some_and(|previous| previous.mod_revision < first);
        let previous = if here { record(&event.previous) } else { 0 };
        EVENT_OVERHEAD + event.key.as_bytes().len() + record(&event.record) + previous
    };
    CHANGE_OVERHEAD + change.annotation_bytes() + change.events.iter().map(event).sum::<usize>()
}

/// Tags that specify how an event's previous record is encoded.
mod previous {
    /// The key did not exist.
    pub const NONE: u8 = 0;
    /// The record follows.
    pub const HERE: u8 = 1;
    /// The newest record of the key in this chunk so far.
    pub const EARLIER: u8 = 2;
    /// The position of another block follows, and the record's revision.
    pub const IN_BLOCK: u8 = 3;
}

/// Returns the position of an earlier block that has this record of a key, if it need not be written again.
pub type FindBlock<'a> = &'a dyn Fn(&Key, &Arc<Record>) -> Option<u64>;

/// Returns the record that a key got at a revision, from the block at a position. `None` omits it.
pub type ReadRecord<'a> = &'a mut dyn FnMut(u64, &Key, Revision) -> Result<Option<Arc<Record>>, Error>;

/// Appends the disk form of consecutive changes, with a checksum, to `buffer`, which must be empty.
pub fn encode_changes(changes: &[Arc<Change>], buffer: &mut Vec<u8>) {
    encode_block(changes, &|_, _| None, buffer);
}

/// Like [`encode_changes`], with references to earlier blocks.
pub fn encode_block(changes: &[Arc<Change>], find: FindBlock<'_>, buffer: &mut Vec<u8>) {
    encode_chunk(buffer, |e| {
        changes.iter().try_for_each(|change| {
            let annotations = change.annotations.as_deref();
            write_change(e, changes[0].revision, change, &change.events, annotations, find)
        })
    });
}

/// Like [`encode_block`] for one [`Change::piece`], without copying its events.
pub fn encode_piece(change: &Change, positions: Range<usize>, find: FindBlock<'_>, buffer: &mut Vec<u8>) {
    let events = &change.events[positions.clone()];
    let annotations = change.annotations.as_ref().and_then(|all| all.of_piece(positions));
    encode_chunk(buffer, |e| write_change(e, change.revision, change, events, annotations.as_ref(), find));
}

type EncodeResult = Result<(), minicbor::encode::Error<std::convert::Infallible>>;

fn encode_chunk(buffer: &mut Vec<u8>, write: impl FnOnce(&mut Encoder<Appender<'_>>) -> EncodeResult) {
    buffer.push(FORMAT);
    write(&mut Encoder::new(Appender(buffer))).expect("writing to memory cannot fail");
    hash::append_checksum(buffer);
}

/// Writes these events and annotations of a change, in a chunk that starts at revision `first`.
fn write_change(
    e: &mut Encoder<Appender<'_>>,
    first: Revision,
    change: &Change,
    events: &[Event],
    annotations: Option<&Annotations>,
    find: FindBlock<'_>,
) -> EncodeResult {
    e.u64(change.revision.0)?.u64(change.time.0)?.array(events.len() as u64)?;
    for event in events {
        e.encode(&event.key)?.encode(event.cause)?.encode(event.record.as_deref())?;
        match &event.previous {
            None => e.u8(previous::NONE)?,
            Some(record) if record.mod_revision >= first => e.u8(previous::EARLIER)?,
            Some(record) => match find(&event.key, record) {
                Some(block) => e.u8(previous::IN_BLOCK)?.u64(block)?.encode(record.mod_revision)?,
                None => e.u8(previous::HERE)?.encode(&**record)?,
            },
        };
    }

    if let Some(annotations) = annotations {
        e.encode(annotations)?;
    }
    Ok(())
}

/// Decodes what [`encode_changes`] wrote.
///
/// # Errors
/// If the bytes are damaged.
pub fn decode_changes(bytes: &[u8]) -> Result<Vec<Change>, Error> {
    decode(bytes, &|_, _| None)
}

/// Tells whether the events of a key are wanted.
pub type KeyFilter<'a> = &'a dyn Fn(&Key) -> bool;

/// Decodes a block or a piece. With `only`, each change has only the wanted events, and no annotations.
///
/// # Errors
/// If the bytes are damaged.
pub fn decode_block(
    bytes: &[u8],
    only: Option<KeyFilter<'_>>,
    read: ReadRecord<'_>,
) -> Result<Vec<Change>, Error> {
    decode_filtered(bytes, &|_, _| None, only, read)
}

/// Decodes a chunk. `shared` returns a record that is already in memory, if there is one, to avoid a second copy.
pub(crate) fn decode(
    bytes: &[u8],
    shared: &dyn Fn(&Key, Revision) -> Option<Arc<Record>>,
) -> Result<Vec<Change>, Error> {
    decode_filtered(bytes, shared, None, &mut |_, _, _| Err(Error::message("a chunk refers to a block")))
}

fn decode_filtered(
    bytes: &[u8],
    shared: &dyn Fn(&Key, Revision) -> Option<Arc<Record>>,
    only: Option<KeyFilter<'_>>,
    read: ReadRecord<'_>,
) -> Result<Vec<Change>, Error> {
    let bytes = hash::strip_checksum(bytes).ok_or_else(|| Error::message("checksum mismatch"))?;
    let Some((&FORMAT, bytes)) = bytes.split_first() else {
        return Err(Error::message("unknown chunk format"));
    };

    let mut chunk = ChunkDecoder {
        decoder: Decoder::new(bytes),
        shared,
        only,
        read,
        latest: BTreeMap::new(),
        pool: AnnotationPool::default(),
    };
    let mut changes = Vec::new();
    while chunk.has_more() {
        changes.push(chunk.change()?);
    }
    Ok(changes)
}

/// Decodes the changes of one chunk, in order.
struct ChunkDecoder<'a> {
    decoder: Decoder<'a>,
    shared: &'a dyn Fn(&Key, Revision) -> Option<Arc<Record>>,
    only: Option<KeyFilter<'a>>,
    read: ReadRecord<'a>,
    /// The newest record of each key so far, which later events refer to as their previous record.
    latest: BTreeMap<Key, Option<Arc<Record>>>,
    pool: AnnotationPool,
}

impl ChunkDecoder<'_> {
    fn has_more(&self) -> bool {
        self.decoder.position() < self.decoder.input().len()
    }

    fn change(&mut self) -> Result<Change, Error> {
        let revision = Revision(self.decoder.u64()?);
        let time = Timestamp(self.decoder.u64()?);
        let count = self.decoder.array()?.ok_or_else(|| Error::message("the event list has no length"))?;

        let mut events = Vec::new();
        for _ in 0..count {
            if let Some(event) = self.event()? {
                events.push(event);
            }
        }

        let annotations = self.annotations()?;
        Ok(Change::new(revision, time, events.into(), annotations))
    }

    /// Decodes the next event, or skips it if its key is not wanted.
    fn event(&mut self) -> Result<Option<Event>, Error> {
        let key: Key = self.decoder.decode()?;
        let cause = self.decoder.decode()?;
        if self.only.is_some_and(|is_wanted| !is_wanted(&key)) {
            self.decoder.skip()?;
            let following = match self.decoder.u8()? {
                previous::HERE => 1,
                previous::IN_BLOCK => 2,
                _ => 0,
            };
            (0..following).try_for_each(|_| self.decoder.skip())?;
            return Ok(None);
        }

        let record = self.decoder.decode::<Option<Record>>()?.map(|record| self.share(&key, record));
        let previous = self.previous_record(&key)?;
        self.latest.insert(key.clone(), record.clone());
        Ok(Some(Event { key, record, previous, cause }))
    }

    fn previous_record(&mut self, key: &Key) -> Result<Option<Arc<Record>>, Error> {
        match self.decoder.u8()? {
            previous::NONE => Ok(None),
            previous::HERE => {
                let record = self.decoder.decode()?;
                Ok(Some(self.share(key, record)))
            }
            previous::EARLIER => {
                let earlier = self.latest.get(key).cloned().flatten();
                earlier.map(Some).ok_or_else(|| Error::message("the previous record is not in the chunk"))
            }
            previous::IN_BLOCK => (self.read)(self.decoder.u64()?, key, self.decoder.decode()?),
            _ => Err(Error::message("unknown encoding of a previous record")),
        }
    }

    /// Returns the copy of `record` that is already in memory, if there is one.
    fn share(&self, key: &Key, record: Record) -> Arc<Record> {
        (self.shared)(key, record.mod_revision).unwrap_or_else(|| Arc::new(record))
    }

    fn annotations(&mut self) -> Result<Option<Arc<Annotations>>, Error> {
        if !self.has_more() || self.decoder.datatype()? != Type::Array {
            return Ok(None);
        }

        let Annotations { author, explanations } = self.decoder.decode()?;
        // Explanations refer to the positions of events.
        Ok(if self.only.is_none() { self.pool.annotate(author.as_ref(), explanations) } else { None })
    }
}
