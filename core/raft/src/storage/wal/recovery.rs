//! Recovers the log when a node starts.
//!
//! Every segment but the last must end exactly where its successor's header says. In the last segment, the log ends at
//! the first broken record, which is taken to be the torn tail of an unacknowledged batch. But if a later valid record
//! shows that this offset had already been synced, the disk has lost acknowledged data and the node refuses to start.
//! Nothing is repaired until all checks have passed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::high_water::HighWaterFile;
use super::index::EntryIndex;
use super::record::{self, ALIGN, RecordEffect};
use super::segment::{self, HEADER, SPARE, Segment, SegmentEnd, SegmentHeader, SegmentScanner, SpareSegment};
use super::tail::TailCache;
use super::writer::{ZEROS, length};
use super::{LogSummary, Options, RecoveryReport, WalError};
use crate::codec;
use crate::runtime::files::FileSystem;

/// A log ready to be written to.
pub struct OpenedLog {
    pub files: Arc<dyn FileSystem>,
    pub dir: PathBuf,
    pub options: Options,
    pub high_water: HighWaterFile,
    pub spares: Vec<SpareSegment>,
    pub segment: Arc<Segment>,
    pub end: SegmentEnd,
    pub stamp: LogSummary,
    /// Log index of the oldest entry, or of the next one if there is none.
    pub first: u64,
    pub tail: TailCache,
    pub index: EntryIndex,
}

/// Opens the log in `dir`, or creates a new one.
pub fn recover(
    files: Arc<dyn FileSystem>,
    dir: &Path,
    options: Options,
) -> Result<(OpenedLog, RecoveryReport), WalError> {
    let names = files.list(dir).map_err(|e| WalError::io("list", dir, e))?;
    let numbers = segment_numbers(dir, &names)?;

    let mark_path = options.high_water.clone().unwrap_or_else(|| dir.join("high-water"));
    let mut high_water = HighWaterFile::open(&*files, &mark_path, numbers.is_empty())?;
    let mut replay = LogReplay::new(&options);
    for (at, number) in numbers.iter().enumerate() {
        let after = numbers.len() - 1 - at;
        let keep = after as u64 * u64::from(options.segment_bytes) < options.tail_bytes as u64;
        replay.segment(&*files, dir, *number, keep)?;
    }

    let ending = replay.ending()?;
    high_water.check(&mark_path, replay.stamp.vote, replay.stamp.last)?;
    let first = replay.first(dir)?;

    let mut spares = adopt_spares(&*files, dir, &names, &options)?;
    let segment = match replay.last.take() {
        Some(segment) => {
            // The names, records and mark that were read may exist only in the page cache so far.
            files.sync_dir(dir).map_err(|e| WalError::io("sync", dir, e))?;
            overwrite_freeing_spares(&*files, &mut spares, || {
                repair(&segment, &ending, replay.allocated)
                    .map_err(|e| WalError::io("repair", &segment.path, e))?;
                high_water.write(*high_water.mark()).map_err(|e| WalError::io("write", &mark_path, e))
            })?;
            segment
        }
        None => replay.begin(&*files, dir, &options, spares.pop())?,
    };

    let LogReplay { stamp, tail, index, end, .. } = replay;
    let entries = stamp.last.map_or(0, |last| last.index + 1 - first.min(last.index + 1));
    let recovered =
        RecoveryReport { stamp, entries, segments: index.segments(), torn: ending.leftovers.is_some() };
    let dir = dir.to_owned();
    let opened =
        OpenedLog { files, dir, options, high_water, spares, segment, end, stamp, first, tail, index };
    Ok((opened, recovered))
}

/// Returns the numbers of the segments among `names`, in order. They must be consecutive.
fn segment_numbers(dir: &Path, names: &[String]) -> Result<Vec<u64>, WalError> {
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment::parse_name(name)).collect();
    numbers.sort_unstable();
    if let Some(gap) = numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        return Err(corrupt(&dir.join(segment::name(gap[0] + 1)), 0, "a segment is missing"));
    }
    Ok(numbers)
}

/// Opens as many of the spare segments among `names` as the log keeps, and deletes the others.
fn adopt_spares(
    files: &dyn FileSystem,
    dir: &Path,
    names: &[String],
    options: &Options,
) -> Result<Vec<SpareSegment>, WalError> {
    let mut spares = Vec::new();
    for name in names.iter().filter(|name| name.ends_with(SPARE)) {
        let path = dir.join(name);
        if spares.len() < options.spares.max(1) {
            let spare = SpareSegment::adopt(files, &path, options.segment_bytes);
            spares.extend(spare.map_err(|e| WalError::io("open", &path, e))?);
        } else {
            files.remove(&path).map_err(|e| WalError::io("remove", &path, e))?;
        }
    }
    Ok(spares)
}

/// Repeats `overwrite` while it finds the disk full and there is a spare segment to delete. On a full copy-on-write
/// file system, even overwriting needs space.
fn overwrite_freeing_spares(
    files: &dyn FileSystem,
    spares: &mut Vec<SpareSegment>,
    mut overwrite: impl FnMut() -> Result<(), WalError>,
) -> Result<(), WalError> {
    while let Err(e) = overwrite() {
        match spares.pop() {
            Some(spare) if e.is_full() => {
                files.remove(&spare.path).map_err(|e| WalError::io("remove", &spare.path, e))?;
            }
            _ => return Err(e),
        }
    }
    Ok(())
}

/// The state of the log while it is being read.
struct LogReplay {
    options: Options,
    stamp: LogSummary,
    tail: TailCache,
    index: EntryIndex,
    last: Option<Arc<Segment>>,
    end: SegmentEnd,
    /// Offset in the last segment that its last record says was synced.
    synced: u32,
    /// The length of the last segment according to its header.
    allocated: u64,
    /// The oldest segment on disk is the first segment of the log, so none has been deleted.
    has_first_segment: bool,
}

/// How the last segment ends.
#[derive(Default)]
struct SegmentEnding {
    /// The last batch: it may have been written without having been synced.
    last_batch: Option<(u32, u32)>,
    /// The byte range of records of an unfinished batch that follow a broken record.
    leftovers: Option<(u32, u32)>,
}

impl LogReplay {
    fn new(options: &Options) -> Self {
        Self {
            options: options.clone(),
            stamp: LogSummary::default(),
            tail: TailCache::new(options.tail_bytes),
            index: EntryIndex::default(),
            last: None,
            end: SegmentEnd { offset: 0, crc: 0 },
            synced: HEADER,
            allocated: 0,
            has_first_segment: false,
        }
    }

    /// Reads the next segment. With `keep`, its entries are also cached in memory.
    fn segment(
        &mut self,
        files: &dyn FileSystem,
        dir: &Path,
        number: u64,
        keep: bool,
    ) -> Result<(), WalError> {
        let (segment, header) = Segment::open(files, dir, number)?;
        self.check_identity(&segment, &header)?;
        self.continue_from_previous(&segment, &header)?;

        let segment = Arc::new(segment);
        self.end = SegmentEnd { offset: HEADER, crc: segment.header_crc };
        self.synced = HEADER;
        self.index.push(segment.clone(), HEADER);
        self.last = Some(segment.clone());

        let mut scan = SegmentScanner::new(&segment).map_err(|e| WalError::io("read", &segment.path, e))?;
        loop {
            let found =
                scan.record_at(self.end.offset).map_err(|e| WalError::io("read", &segment.path, e))?;
            let Some(record) = found.filter(|record| record.previous == self.end.crc) else { break };
            self.record(&record, keep).map_err(|what| corrupt(&segment.path, self.end.offset, what))?;
            self.synced = record.synced;
            self.end.crc = record.crc;
            self.end.offset += length(record.size);
        }

        self.allocated = header.length.into();
        // A crash can tear a record, but never shortens the file.
        match scan.is_truncated_at(self.end.offset, self.allocated) {
            Ok(false) => Ok(()),
            Ok(true) => Err(corrupt(&segment.path, self.end.offset, "the file is truncated")),
            Err(e) => Err(WalError::io("read", &segment.path, e)),
        }
    }

    /// Checks that a segment belongs to this cluster, node and data directory.
    fn check_identity(&self, segment: &Segment, header: &SegmentHeader) -> Result<(), WalError> {
        if header.identity != self.options.identity {
            let found = header.identity;
            let expected = self.options.identity;
            return Err(WalError::Foreign { path: segment.path.clone(), found, expected });
        }

        let found = header.directory_id;
        let expected = self.options.directory_id;
        if found != 0 && expected != 0 && found != expected {
            return Err(corrupt(
                &segment.path,
                0,
                "the file and IDENTITY are from different data directories",
            ));
        }
        Ok(())
    }

    /// Checks that a segment begins where the previous one ends. The oldest segment sets the initial state instead.
    fn continue_from_previous(&mut self, segment: &Segment, header: &SegmentHeader) -> Result<(), WalError> {
        match &self.last {
            None => {
                self.stamp = header.stamp;
                self.has_first_segment = header.previous.is_none();
            }
            Some(before) if header.previous != Some(self.end) => {
                let what = "a segment in the middle of the log ends too early";
                return Err(corrupt(&before.path, self.end.offset, what));
            }
            Some(_) if header.stamp != self.stamp => {
                return Err(corrupt(&segment.path, 0, "the header contradicts the segment before"));
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn record(&mut self, record: &record::WalRecord<'_>, keep: bool) -> Result<(), &'static str> {
        let change = RecordEffect::decode(record.kind, record.body).map_err(|e| e.0)?;
        let end = self.end.offset + length(record.size);
        if !self.index.apply(&change, self.end.offset, end) {
            return Err("entries are out of order");
        }
        match change {
            RecordEffect::Append(_) if keep => {
                let entry = codec::entry(&Bytes::copy_from_slice(record.body)).map_err(|e| e.0)?;
                self.tail.push(entry, 0);
                self.tail.trim(0);
            }
            RecordEffect::Truncate(last) => self.tail.truncate(last.as_ref()),
            RecordEffect::Purge(id) => self.tail.purge(id.index),
            RecordEffect::Append(_) | RecordEffect::Vote(_) | RecordEffect::Committed(_) => {}
        }
        change.apply(&mut self.stamp);
        Ok(())
    }

    /// Examines the bytes after the last valid record, to tell a torn tail from corruption.
    fn ending(&self) -> Result<SegmentEnding, WalError> {
        let Some(segment) = &self.last else { return Ok(SegmentEnding::default()) };
        let read = |e| WalError::io("read", &segment.path, e);
        let end = self.end.offset;
        let mut scan = SegmentScanner::new(segment).map_err(read)?;

        let mut leftovers = None;
        let mut page = vec![0; ZEROS.len()];
        let mut start = end;
        loop {
            let count = segment.file.read_at(&mut page, u64::from(start)).map_err(read)?;
            if count == 0 {
                break;
            }

            let page = &page[..count];
            let starts = (0..count).step_by(ALIGN).filter(|at| record::may_start(&page[*at..]));
            // Most of it is zeros that were written ahead.
            for at in starts.take(if page == &ZEROS[..count] { 0 } else { count }) {
                let offset = start + length(at);
                let Some(record) = scan.record_at(offset).map_err(read)? else { continue };
                if record.synced > end {
                    let what = "a record is broken, yet a later one proves that it had been synced";
                    return Err(corrupt(&segment.path, end, what));
                }
                leftovers = Some((end, offset + length(record.size)));
            }
            start += length(count);
        }

        let last_batch = (self.synced < end).then_some((self.synced, end));
        Ok(SegmentEnding { last_batch, leftovers })
    }

    /// Log index of the oldest entry, or of the next.
    fn first(&self, dir: &Path) -> Result<u64, WalError> {
        let purged = self.stamp.purged.map(|id| id.index);
        let next = self.stamp.last.map_or(0, |id| id.index + 1);
        let floor = purged.map_or(0, |index| index + 1);
        if next <= floor {
            return Ok(next);
        }
        let first = self.index.first_after(purged);
        match first {
            Some(first) if first == floor || (purged.is_none() && self.has_first_segment) => Ok(first),
            _ => Err(corrupt(dir, 0, "the oldest segments are missing")),
        }
    }

    /// Creates the first segment of a new log.
    fn begin(
        &mut self,
        files: &dyn FileSystem,
        dir: &Path,
        options: &Options,
        spare: Option<SpareSegment>,
    ) -> Result<Arc<Segment>, WalError> {
        let failed = |e: io::Error| WalError::io("create the log", dir, e);
        let spare = match spare {
            Some(spare) => spare,
            None => SpareSegment::create(files, dir, 1, options.segment_bytes).map_err(failed)?,
        };

        let header = SegmentHeader {
            number: 1,
            identity: options.identity,
            previous: None,
            stamp: self.stamp,
            length: options.segment_bytes,
            directory_id: options.directory_id,
        };
        let header_crc = spare.prepare(&header).map_err(failed)?;
        let segment = Arc::new(Segment::begin(files, dir, spare, 1, header_crc).map_err(failed)?);

        self.end = SegmentEnd { offset: HEADER, crc: segment.header_crc };
        self.index.push(segment.clone(), HEADER);
        Ok(segment)
    }
}

/// Makes the recovered records durable, and erases those that were not recovered.
///
/// The last batch may only have been in the page cache: after a failed sync such pages look clean, so they are
/// written again rather than just synced. Leftover records would become part of the log again if a later record
/// happened to be identical to the broken one before them.
fn repair(segment: &Segment, ending: &SegmentEnding, allocated: u64) -> io::Result<()> {
    if segment.file.len()? < allocated {
        segment.file.allocate(allocated)?;
    }
    if let Some((from, to)) = ending.last_batch {
        let mut bytes = vec![0; (to - from) as usize];
        segment.file.read_at(&mut bytes, u64::from(from))?;
        segment.file.write_at(&[&bytes], u64::from(from))?;
    }
    if let Some((from, to)) = ending.leftovers {
        let zeros = vec![0; (to - from) as usize];
        segment.file.write_at(&[&zeros], u64::from(from))?;
    }
    segment.file.sync()
}

fn corrupt(path: &Path, offset: u32, what: &'static str) -> WalError {
    WalError::Corrupt { path: path.to_owned(), offset: u64::from(offset), what }
}
