//! A segment file of the log, which consists of a header block, records, and preallocated space.
//!
//! The header is durable before the file gets its name, so a named segment always has a valid header. The header
//! records the end offset and the checksum of the previous segment, so only the last segment can have a torn tail. It
//! also holds the vote and the purged, last and committed log IDs, so that older segments can be deleted.

use std::io;
use std::path::{Path, PathBuf};

use super::{LogSummary, WalError, WalIdentity};
use crate::codec::{self, Input, Malformed};
use crate::runtime::files::{File, FileSystem};
use crate::storage::wal::record::{self, WalRecord};

/// Bytes of the header block; the first record starts here.
pub const HEADER: u32 = 4096;
/// The newest format this code reads, and the one it writes.
pub const VERSION: u32 = 1;

const MAGIC: &[u8; 8] = b"CORACLOG";
/// Magic, version, checksum.
const PREFIX: usize = 16;

/// Where a segment ends: offset after its last record, and that record's checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentEnd {
    pub offset: u32,
    pub crc: u32,
}

/// The first block of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentHeader {
    pub number: u64,
    pub identity: WalIdentity,
    /// The end of the previous segment. `None` in the first segment.
    pub previous: Option<SegmentEnd>,
    /// The state of the log at the end of the previous segment.
    pub stamp: LogSummary,
    /// The allocated length of the file in bytes. Releases up to 0.1.3 ignore this field and the next, and write 0.
    pub length: u32,
    /// See [`super::Options::directory_id`].
    pub directory_id: u64,
}

impl SegmentHeader {
    /// Returns the header block and its checksum.
    fn encode(&self) -> (Vec<u8>, u32) {
        let mut out = Vec::with_capacity(HEADER as usize);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&[0; 4]);

        out.extend_from_slice(&self.number.to_le_bytes());
        out.extend_from_slice(&self.identity.cluster.to_le_bytes());
        out.extend_from_slice(&self.identity.node.to_le_bytes());
        codec::put_option(&mut out, self.previous.as_ref(), |out, end| {
            out.extend_from_slice(&end.offset.to_le_bytes());
            out.extend_from_slice(&end.crc.to_le_bytes());
        });
        self.stamp.put(&mut out);
        out.extend_from_slice(&self.length.to_le_bytes());
        out.extend_from_slice(&self.directory_id.to_le_bytes());
        out.resize(HEADER as usize, 0);

        let crc = crc32c::crc32c(&out[PREFIX..]);
        out[12..16].copy_from_slice(&crc.to_le_bytes());
        (out, crc)
    }

    fn decode(block: &[u8]) -> Result<(Self, u32), HeaderError> {
        let mut input = Input(block);
        if input.bytes(MAGIC.len())? != MAGIC {
            return Err(HeaderError::Malformed("not a log segment"));
        }
        let version = input.u32()?;
        if version > VERSION {
            return Err(HeaderError::Newer(version));
        }

        let crc = input.u32()?;
        if version == 0 || crc32c::crc32c(input.0) != crc {
            return Err(HeaderError::Malformed("header checksum"));
        }

        let header = Self {
            number: input.u64()?,
            identity: WalIdentity { cluster: input.u128()?, node: input.u64()? },
            previous: input.option(|input| Ok(SegmentEnd { offset: input.u32()?, crc: input.u32()? }))?,
            stamp: LogSummary::read(&mut input)?,
            length: input.u32()?,
            directory_id: input.u64()?,
        };
        Ok((header, crc))
    }
}

enum HeaderError {
    Newer(u32),
    Malformed(&'static str),
}

impl From<Malformed> for HeaderError {
    fn from(e: Malformed) -> Self {
        Self::Malformed(e.0)
    }
}

/// An open segment file, shared by the writer, the index and readers. It is recycled only when it has no other handle.
#[derive(Debug)]
pub struct Segment {
    pub number: u64,
    pub path: PathBuf,
    pub file: Box<dyn File>,
    /// Start value of every record's checksum.
    pub seed: u32,
    /// The chain starts with the header's checksum.
    pub header_crc: u32,
}

impl Segment {
    /// Renames a spare with a durable header ([`SpareSegment::prepare`]) to become the segment with this number.
    pub fn begin(
        files: &dyn FileSystem,
        dir: &Path,
        spare: SpareSegment,
        number: u64,
        header_crc: u32,
    ) -> io::Result<Self> {
        let path = dir.join(name(number));
        files.rename(&spare.path, &path)?;
        files.sync_dir(dir)?;
        Ok(Self { number, path, file: spare.file, seed: seed(number, header_crc), header_crc })
    }

    /// Opens an existing segment and reads its header.
    pub fn open(files: &dyn FileSystem, dir: &Path, number: u64) -> Result<(Self, SegmentHeader), WalError> {
        let path = dir.join(name(number));
        let file = files.open(&path).map_err(|e| WalError::io("open", &path, e))?;
        let mut block = vec![0; HEADER as usize];
        let read = file.read_at(&mut block, 0).map_err(|e| WalError::io("read", &path, e))?;
        let corrupt = |what| WalError::Corrupt { path: path.clone(), offset: 0, what };
        if read < block.len() {
            return Err(corrupt("the file is shorter than its header"));
        }
        let (header, header_crc) = SegmentHeader::decode(&block).map_err(|fault| match fault {
            HeaderError::Newer(found) => WalError::NewerFormat { path: path.clone(), found, known: VERSION },
            HeaderError::Malformed(what) => corrupt(what),
        })?;
        if header.number != number {
            return Err(corrupt("the header carries the number of another segment"));
        }
        Ok((Self { number, path, file, seed: seed(number, header_crc), header_crc }, header))
    }
}

fn seed(number: u64, header_crc: u32) -> u32 {
    crc32c::crc32c_append(header_crc, &number.to_le_bytes())
}

/// File name of a segment.
#[must_use]
pub fn name(number: u64) -> String {
    format!("{number:016x}.log")
}

/// The number of a segment, from its file name.
#[must_use]
pub fn parse_name(name: &str) -> Option<u64> {
    name.strip_suffix(".log").filter(|hex| hex.len() == 16).and_then(|hex| u64::from_str_radix(hex, 16).ok())
}

/// Suffix of the names of spares.
pub const SPARE: &str = ".spare";

/// A preallocated file that will become a segment. Its contents are irrelevant.
#[derive(Debug)]
pub struct SpareSegment {
    pub path: PathBuf,
    pub file: Box<dyn File>,
    /// Bytes before this offset have been written at least once, so that writing them again changes no metadata.
    pub filled: u32,
}

impl SpareSegment {
    /// Creates a file and allocates `length` bytes. The file is removed again if that fails.
    pub fn create(files: &dyn FileSystem, dir: &Path, number: u64, length: u32) -> io::Result<Self> {
        let path = spare_path(dir, number);
        let file = files.create(&path)?;
        if let Err(e) = file.allocate(u64::from(length)) {
            drop(file);
            files.remove(&path)?;
            return Err(e);
        }
        Ok(Self { path, file, filled: 0 })
    }

    /// Writes the header durably, and returns its checksum. On a copy-on-write file system this can fail for lack of
    /// space. It is safe to retry then, because the whole header is written again.
    pub fn prepare(&self, header: &SegmentHeader) -> io::Result<u32> {
        let (block, header_crc) = header.encode();
        self.file.write_at(&[&block], 0)?;
        self.file.sync()?;
        Ok(header_crc)
    }

    /// Reuses a spare from an earlier run if it has the right length and is overwritten in place. Deletes it otherwise.
    pub fn adopt(files: &dyn FileSystem, path: &Path, length: u32) -> io::Result<Option<Self>> {
        let file = files.open(path)?;
        if file.len()? != u64::from(length) || !file.is_in_place() {
            drop(file);
            files.remove(path)?;
            return Ok(None);
        }
        Ok(Some(Self { path: path.to_owned(), file, filled: 0 }))
    }
}

/// Returns the path of the spare that was recycled from, or created for, segment `number`.
#[must_use]
pub fn spare_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}{SPARE}"))
}

/// Reads the records of a segment through a buffer of a few hundred KiB.
#[derive(Debug)]
pub struct SegmentScanner<'a> {
    segment: &'a Segment,
    length: u64,
    window: Vec<u8>,
    start: u64,
}

/// Bytes read at once.
const WINDOW: usize = 256 * 1024;

impl<'a> SegmentScanner<'a> {
    pub fn new(segment: &'a Segment) -> io::Result<Self> {
        Ok(Self { segment, length: segment.file.len()?, window: Vec::new(), start: 0 })
    }

    /// The record at `offset`, if a valid one is there. Nothing larger than the file is ever allocated.
    pub fn record_at(&mut self, offset: u32) -> io::Result<Option<WalRecord<'_>>> {
        let offset = u64::from(offset);
        if !self.load(offset, record::HEAD)? {
            return Ok(None);
        }
        let size = record::claimed_size(self.from(offset));
        if !self.load(offset, size)? {
            return Ok(None);
        }
        Ok(record::parse(self.from(offset), self.segment.seed))
    }

    /// Returns whether the file is shorter than `allocated` bytes, and ends within what may be a record at `offset`.
    pub fn is_truncated_at(&mut self, offset: u32, allocated: u64) -> io::Result<bool> {
        let offset = u64::from(offset);
        Ok(self.length < allocated
            && (!self.load(offset, record::HEAD)?
                || offset + record::claimed_size(self.from(offset)) as u64 > self.length))
    }

    fn from(&self, offset: u64) -> &[u8] {
        &self.window[usize::try_from(offset - self.start).expect("inside the window")..]
    }

    /// Loads at least `count` bytes from `offset` into the window. Returns `false` if the file is too short.
    fn load(&mut self, offset: u64, count: usize) -> io::Result<bool> {
        let end = offset + count as u64;
        if end > self.length {
            return Ok(false);
        }
        if offset >= self.start && end <= self.start + self.window.len() as u64 {
            return Ok(true);
        }
        let want = (self.length - offset).min(count.max(WINDOW) as u64);
        self.window.resize(usize::try_from(want).expect("a segment is below 4 GiB"), 0);
        self.start = offset;
        let read = self.segment.file.read_at(&mut self.window, offset)?;
        self.window.truncate(read);
        Ok(read >= count)
    }
}
