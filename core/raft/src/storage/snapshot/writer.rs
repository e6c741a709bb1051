//! Encodes rows in the snapshot file format.

use std::io;
use std::path::Path;

use bytes::BufMut;
use coracle_store::InjectedBug;
use coracle_store::checkpoint::Table;
use xxhash_rust::xxh3::Xxh3;

use super::format::{
    CHUNK, CHUNK_BYTES, CHUNK_BYTES_MAX, FOOTER, FOOTER_BYTES, FORMAT, MAGIC, ROW_HEAD, SnapshotCounts,
    chunk_crc, u32_of,
};
use crate::runtime::files::{self, OpenMode};
use crate::storage::checkpoint::{Checkpoint, CheckpointPosition, Error};

/// Writes all rows of the last durable checkpoint to a new file at `path`, from one read transaction.
pub(super) fn write_file(checkpoint: &Checkpoint, path: &Path) -> Result<(CheckpointPosition, u64), Error> {
    let file = files::current().open_as(path, OpenMode::CreateNew).map_err(Error::io("create", path))?;
    let put = |bytes: &[u8], offset| file.write_at(&[bytes], offset);
    // Both closures borrow it mutably, but never at the same time.
    let spooler = std::cell::RefCell::new(SnapshotWriter::new(put, CHUNK_BYTES));
    let position = checkpoint.read_at(
        |position| spooler.borrow_mut().header(position).map_err(Error::io("write", path)),
        |_, table, key, value| spooler.borrow_mut().row(table, key, value).map_err(Error::io("write", path)),
    )?;
    let length = spooler.into_inner().finish().map_err(Error::io("write", path))?;
    Ok((position, length))
}

/// Encodes a snapshot, and passes its bytes to `out` in order, each slice with its offset.
pub(crate) struct SnapshotWriter<F> {
    out: F,
    /// At most [`CHUNK_BYTES`].
    chunk_bytes: usize,
    hash: Xxh3,
    length: u64,
    raw: Vec<u8>,
    packed: Vec<u8>,
    counts: SnapshotCounts,
}

impl<F: FnMut(&[u8], u64) -> io::Result<()>> SnapshotWriter<F> {
    pub(crate) fn new(out: F, chunk_bytes: usize) -> Self {
        let raw = Vec::with_capacity(chunk_bytes * 5 / 4);
        Self {
            out,
            chunk_bytes,
            hash: Xxh3::new(),
            length: 0,
            raw,
            packed: Vec::new(),
            counts: SnapshotCounts::default(),
        }
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        (self.out)(bytes, self.length)?;
        self.hash.update(bytes);
        self.length += bytes.len() as u64;
        Ok(())
    }

    pub(crate) fn header(&mut self, position: &CheckpointPosition) -> io::Result<()> {
        let position = position.encode();
        let mut header = Vec::new();
        header.put_slice(&MAGIC);
        header.put_u32_le(FORMAT);
        header.put_u32_le(u32_of(position.len()));
        header.put_slice(&position);
        header.put_u32_le(crc32c::crc32c(&header));
        self.put(&header)
    }

    pub(crate) fn row(&mut self, table: Table, key: &[u8], value: &[u8]) -> io::Result<()> {
        if InjectedBug::SnapshotWithoutReplies.is_on() && table == Table::Replies {
            return Ok(());
        }
        let length = ROW_HEAD + key.len() + value.len();
        if length > CHUNK_BYTES_MAX - CHUNK_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "row too long for a snapshot"));
        }
        self.raw.put_u8(table as u8);
        self.raw.put_u32_le(u32_of(key.len()));
        self.raw.put_u32_le(u32_of(value.len()));
        self.raw.put_slice(key);
        self.raw.put_slice(value);
        self.counts.rows[table as usize] += 1;
        if self.raw.len() >= self.chunk_bytes { self.chunk() } else { Ok(()) }
    }

    fn chunk(&mut self) -> io::Result<()> {
        self.packed.resize(lz4_flex::block::get_maximum_output_size(self.raw.len()), 0);
        let stored = lz4_flex::block::compress_into(&self.raw, &mut self.packed).map_err(io::Error::other)?;
        let packed = std::mem::take(&mut self.packed);
        let mut head = Vec::with_capacity(16);
        head.put_u32_le(CHUNK);
        head.put_u32_le(u32_of(self.raw.len()));
        head.put_u32_le(u32_of(stored));
        head.put_u32_le(chunk_crc(&head, &packed[..stored]));
        self.put(&head)?;
        self.put(&packed[..stored])?;
        self.packed = packed;
        self.raw.clear();
        self.counts.chunks += 1;
        Ok(())
    }

    /// Writes the last chunk and the footer. Returns the length of the file.
    pub(crate) fn finish(mut self) -> io::Result<u64> {
        if !self.raw.is_empty() {
            self.chunk()?;
        }
        let mut footer = Vec::with_capacity(FOOTER_BYTES);
        footer.put_u32_le(FOOTER);
        footer.put_u64_le(self.counts.chunks);
        self.counts.rows.iter().for_each(|rows| footer.put_u64_le(*rows));
        footer.put_u128_le(self.hash.digest128());
        footer.put_u32_le(crc32c::crc32c(&footer));
        self.put(&footer)?;
        Ok(self.length)
    }
}
