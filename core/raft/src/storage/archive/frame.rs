//! Reads and writes frames, the checksummed and compressed units of which all of the archive's files consist.
//!
//! A frame's checksum depends on the data directory, the file and the offset. So a frame that was copied from elsewhere,
//! or written to the wrong place, is as invalid as a damaged one.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::runtime::files::{File, FileSystem, OpenMode};

/// The first bytes of every frame. The last one is the version of the format.
pub(super) const MAGIC: [u8; 4] = *b"CHA1";
pub(super) const HEADER_BYTES: usize = 24;
/// LZ4 cannot compress by a larger factor.
const MAX_RATIO: usize = 255;
/// The most that is read before a frame's length is known.
const MAX_READ_AHEAD: usize = 16 * 1024;

/// The directory of an archive.
#[derive(Debug, Clone)]
pub(super) struct Directory {
    pub files: Arc<dyn FileSystem>,
    pub path: PathBuf,
    /// See [`super::ArchiveOptions::owner`].
    pub owner: u64,
    /// See [`super::ArchiveOptions::key_group`].
    pub key_group: coracle_store::KeyGroup,
}

/// The files of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileKind {
    Blocks,
    Index,
    /// An index that is still being written.
    NewIndex,
}

impl FileKind {
    fn extension(self) -> &'static str {
        match self {
            Self::Blocks => "seg",
            Self::Index => "idx",
            Self::NewIndex => "new",
        }
    }

    /// Returns the segment number and the kind of the file with this name, if it belongs to an archive.
    pub fn parse(name: &str) -> Option<(u64, Self)> {
        let (number, extension) = name.split_once('.').filter(|(number, _)| number.len() == 16)?;
        let kinds = [Self::Blocks, Self::Index, Self::NewIndex];
        Some((number.parse().ok()?, kinds.into_iter().find(|kind| kind.extension() == extension)?))
    }
}

impl Directory {
    pub fn path_of(&self, number: u64, kind: FileKind) -> PathBuf {
        self.path.join(format!("{number:016}.{}", kind.extension()))
    }

    pub fn open(&self, number: u64, kind: FileKind, mode: OpenMode) -> io::Result<FrameFile> {
        let file = self.files.open_as(&self.path_of(number, kind), mode)?;
        let name = 2 * number + u64::from(kind != FileKind::Blocks);
        Ok(FrameFile { length: file.len()?, file, seed: xxh3_64_with_seed(&name.to_le_bytes(), self.owner) })
    }

    /// Removes a file if it exists.
    pub fn remove(&self, number: u64, kind: FileKind) -> io::Result<()> {
        match self.files.remove(&self.path_of(number, kind)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

/// The memory for reading one frame after another.
#[derive(Default)]
pub(super) struct FrameBuffers {
    frame: Vec<u8>,
    pub payload: Vec<u8>,
}

/// Consecutive frames that are written at once.
#[derive(Default)]
pub(super) struct UnwrittenFrames {
    /// It never shrinks, because the compressor needs initialized space.
    buffer: Vec<u8>,
    length: usize,
}

impl UnwrittenFrames {
    pub fn bytes(&self) -> usize {
        self.length
    }
}

/// An open file of frames.
pub(super) struct FrameFile {
    pub file: Box<dyn File>,
    /// The length when the file was opened. Frames beyond it are not read.
    pub length: u64,
    seed: u64,
}

impl FrameFile {
    /// Adds the frame that holds `payload` at `offset` to `frames`. Returns the offset after the frame.
    pub fn encode(&self, offset: u64, payload: &[u8], frames: &mut UnwrittenFrames) -> io::Result<u64> {
        let needed = frames.length + HEADER_BYTES + lz4_flex::block::get_maximum_output_size(payload.len());
        if frames.buffer.len() < needed {
            frames.buffer.resize(needed, 0);
        }
        let (header, packed) = frames.buffer[frames.length..].split_at_mut(HEADER_BYTES);
        let stored = lz4_flex::block::compress_into(payload, packed).map_err(io::Error::other)?;
        let size = |bytes: usize| u32::try_from(bytes).map(u32::to_le_bytes).map_err(io::Error::other);
        let checksum = crc32c::crc32c(&packed[..stored]).to_le_bytes();
        let (fields, header_checksum) = header.split_at_mut(16);
        fields.copy_from_slice([MAGIC, size(payload.len())?, size(stored)?, checksum].as_flattened());
        header_checksum.copy_from_slice(&self.checksum(fields, offset));
        frames.length += HEADER_BYTES + stored;
        Ok(offset + (HEADER_BYTES + stored) as u64)
    }

    /// Writes the frames, of which the last ends at `end`, and removes them.
    pub fn write(&self, frames: &mut UnwrittenFrames, end: u64) -> io::Result<()> {
        let length = std::mem::take(&mut frames.length);
        self.file.write_at(&[&frames.buffer[..length]], end - length as u64)
    }

    /// Returns the payload of the frame at `offset`, and the offset after the frame.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if no valid frame starts there.
    pub fn read(&self, offset: u64) -> io::Result<(Vec<u8>, u64)> {
        let mut buffers = FrameBuffers::default();
        self.read_into(offset, &mut buffers).map(|next| (buffers.payload, next))
    }

    /// Like [`Self::read`]. It takes one system call if the frame is no longer than an earlier one in these buffers.
    pub fn read_into(
        &self,
        offset: u64,
        FrameBuffers { frame, payload }: &mut FrameBuffers,
    ) -> io::Result<u64> {
        frame.truncate(MAX_READ_AHEAD);
        // Reading ahead may run into the end of the file, or into a bad sector of another frame.
        if frame.is_empty() || self.read_exact(frame, offset).is_err() {
            frame.resize(HEADER_BYTES, 0);
            self.read_exact(frame, offset)?;
        }

        let (fields, checksum) = frame[..HEADER_BYTES].split_at(16);
        if fields[..4] != MAGIC || checksum != self.checksum(fields, offset) {
            return Err(damaged("checksum mismatch in a frame header", offset));
        }

        let field =
            |at: usize| u32::from_le_bytes([fields[at], fields[at + 1], fields[at + 2], fields[at + 3]]);
        let raw = field(4) as usize;
        let stored = field(8) as usize;
        let crc = field(12);
        let start = offset + HEADER_BYTES as u64;
        if start + stored as u64 > self.length || raw > stored.saturating_mul(MAX_RATIO) {
            return Err(damaged("a frame is longer than its file allows", offset));
        }

        let known = frame.len();
        let end = HEADER_BYTES + stored;
        if known < end {
            frame.resize(end, 0);
            self.read_exact(&mut frame[known..], offset + known as u64)?;
        }

        let packed = &frame[HEADER_BYTES..end];
        if crc32c::crc32c(packed) != crc {
            return Err(damaged("checksum mismatch in a frame", offset));
        }

        payload.resize(raw, 0);
        match lz4_flex::block::decompress_into(packed, payload) {
            Ok(length) if length == raw => Ok(start + stored as u64),
            _ => Err(damaged("a frame cannot be decompressed", offset)),
        }
    }

    pub fn read_exact(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let is_inside = offset.saturating_add(into.len() as u64) <= self.length;
        if !is_inside || self.file.read_at(into, offset)? < into.len() {
            return Err(damaged("the file ends too early", offset));
        }
        Ok(())
    }

    fn checksum(&self, fields: &[u8], offset: u64) -> [u8; 8] {
        xxh3_64_with_seed(fields, self.seed.wrapping_add(offset)).to_le_bytes()
    }
}

pub(super) fn damaged(what: &str, offset: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} offset={offset}"))
}

pub(super) fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}
