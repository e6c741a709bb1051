//! Reads a snapshot file, and validates every length and checksum before it is used.

use std::fmt::Display;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use coracle_store::checkpoint::Table;
use xxhash_rust::xxh3::Xxh3;

use super::format::{
    CHUNK, CHUNK_BYTES_MAX, CHUNK_HEAD, FOOTER, FOOTER_BYTES, FORMAT, HEADER, MAGIC, POSITION_BYTES_MAX,
    ROW_HEAD, SnapshotCounts, TABLES, chunk_crc,
};
use crate::codec::Input;
use crate::runtime::files::{self, SequentialReader};
use crate::storage::checkpoint::{CheckpointPosition, Error, RowRef, Rows};

/// The reason of an [`Error::Snapshot`] whose bytes end before the footer does.
pub const TOO_SHORT: &str = "too short";

/// A cursor over the rows of a snapshot file. It reports the end only after verifying the footer, the counts and the
/// hash. Until then, the caller must not let the rows take effect.
pub(super) struct SnapshotReader<R = BufReader<SequentialReader>> {
    path: PathBuf,
    file: R,
    offset: u64,
    hash: Xxh3,
    position: CheckpointPosition,
    stored: Vec<u8>,
    chunk: Vec<u8>,
    /// The offset of the next row in `chunk`.
    at: usize,
    /// The table and key of the previous row.
    previous: Option<(Table, Vec<u8>)>,
    counts: SnapshotCounts,
    ended: bool,
}

impl SnapshotReader {
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let file = SequentialReader::open(&*files::current(), path).map_err(Error::io("open", path))?;
        Self::new(BufReader::with_capacity(256 * 1024, file), path)
    }
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the header from `file`. `path` is the name used in errors.
    pub(super) fn new(file: R, path: &Path) -> Result<Self, Error> {
        let mut reader = Self {
            path: path.to_owned(),
            file,
            offset: 0,
            hash: Xxh3::new(),
            position: CheckpointPosition::default(),
            stored: Vec::new(),
            chunk: Vec::new(),
            at: 0,
            previous: None,
            counts: SnapshotCounts::default(),
            ended: false,
        };
        reader.position = reader.header()?;
        Ok(reader)
    }

    pub(super) fn position(&self) -> &CheckpointPosition {
        &self.position
    }

    /// Bytes read so far.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// Reads and verifies the rest of the file.
    pub(super) fn verify(mut self) -> Result<(CheckpointPosition, SnapshotCounts), Error> {
        while self.next()?.is_some() {}
        Ok((self.position, self.counts))
    }

    fn damaged(&self, reason: &(impl Display + ?Sized)) -> Error {
        Error::Snapshot { file: self.path.clone(), offset: self.offset, reason: reason.to_string() }
    }

    fn take(&mut self, out: &mut [u8]) -> Result<(), Error> {
        if self.fill(out)? { Ok(()) } else { Err(self.damaged(TOO_SHORT)) }
    }

    /// Fills `out`. Returns `false` if the file ends first.
    fn fill(&mut self, out: &mut [u8]) -> Result<bool, Error> {
        match self.file.read_exact(out) {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            read => read.map_err(Error::io("read", &self.path))?,
        }
        self.offset += out.len() as u64;
        Ok(true)
    }

    fn header(&mut self) -> Result<CheckpointPosition, Error> {
        let mut header = vec![0; HEADER];
        self.take(&mut header)?;
        let mut input = Input(&header);
        if input.bytes(MAGIC.len()).map_err(|e| self.damaged(&e))? != MAGIC {
            return Err(self.damaged("not a snapshot"));
        }
        let found = input.u32().map_err(|e| self.damaged(&e))?;
        Error::check_format(&self.path, found, FORMAT)?;

        let length = input.u32().map_err(|e| self.damaged(&e))? as usize;
        if length > POSITION_BYTES_MAX {
            return Err(self.damaged("position too long"));
        }

        header.resize(HEADER + length + 4, 0);
        self.take(&mut header[HEADER..])?;
        let (body, crc) = header.split_last_chunk::<4>().ok_or_else(|| self.damaged("too short"))?;
        if crc32c::crc32c(body).to_le_bytes() != *crc {
            return Err(self.damaged("wrong checksum of the header"));
        }

        self.hash.update(&header);
        CheckpointPosition::decode(&body[HEADER..]).map_err(|e| self.damaged(&e))
    }

    /// Reads the next chunk, or verifies the footer and the end of the file.
    fn advance(&mut self) -> Result<(), Error> {
        let mut head = [0; CHUNK_HEAD];
        self.take(&mut head)?;
        let [kind, raw, stored, crc] = std::array::from_fn(|i| {
            u32::from_le_bytes([head[i * 4], head[i * 4 + 1], head[i * 4 + 2], head[i * 4 + 3]])
        });
        match kind {
            CHUNK => self.advance_chunk(&head, raw as usize, stored as usize, crc),
            FOOTER => self.footer(&head),
            _ => Err(self.damaged("neither a chunk nor the footer")),
        }
    }

    fn advance_chunk(&mut self, head: &[u8], raw: usize, stored: usize, crc: u32) -> Result<(), Error> {
        if raw > CHUNK_BYTES_MAX || stored > lz4_flex::block::get_maximum_output_size(raw) {
            return Err(self.damaged("chunk too long"));
        }

        let mut bytes = std::mem::take(&mut self.stored);
        bytes.resize(stored, 0);
        self.take(&mut bytes)?;
        if chunk_crc(&head[..12], &bytes) != crc {
            return Err(self.damaged("wrong checksum of a chunk"));
        }

        self.hash.update(head);
        self.hash.update(&bytes);
        self.chunk.resize(raw, 0);
        let unpacked =
            lz4_flex::block::decompress_into(&bytes, &mut self.chunk).map_err(|e| self.damaged(&e))?;
        if unpacked != raw || raw == 0 {
            return Err(self.damaged("wrong length of a chunk"));
        }

        self.stored = bytes;
        self.at = 0;
        self.counts.chunks += 1;
        Ok(())
    }

    fn footer(&mut self, head: &[u8; CHUNK_HEAD]) -> Result<(), Error> {
        let mut footer = [0; FOOTER_BYTES];
        footer[..CHUNK_HEAD].copy_from_slice(head);
        self.take(&mut footer[CHUNK_HEAD..])?;
        let (body, crc) = footer.split_last_chunk::<4>().ok_or_else(|| self.damaged("too short"))?;
        if crc32c::crc32c(body).to_le_bytes() != *crc {
            return Err(self.damaged("wrong checksum of the footer"));
        }

        let mut input = Input(&body[4..]);
        let mut expected =
            SnapshotCounts { chunks: input.u64().map_err(|e| self.damaged(&e))?, rows: [0; TABLES] };
        for rows in &mut expected.rows {
            *rows = input.u64().map_err(|e| self.damaged(&e))?;
        }
        if expected != self.counts {
            return Err(self.damaged("wrong number of rows"));
        }

        if input.u128().map_err(|e| self.damaged(&e))? != self.hash.digest128() {
            return Err(self.damaged("wrong hash"));
        }
        if self.fill(&mut [0])? {
            return Err(self.damaged("bytes after the footer"));
        }

        self.ended = true;
        Ok(())
    }

    /// Bounds of the next row in the chunk: table, end of key, end of value.
    fn row(&self) -> Result<(Table, usize, usize), Error> {
        let mut input = Input(&self.chunk[self.at..]);
        let table = input.u8().map_err(|e| self.damaged(&e))?;
        let table = Table::ALL
            .into_iter()
            .find(|t| *t as u8 == table)
            .ok_or_else(|| self.damaged("unknown table"))?;
        let key = input.u32().map_err(|e| self.damaged(&e))? as usize;
        let value = input.u32().map_err(|e| self.damaged(&e))? as usize;
        if key.saturating_add(value) > input.0.len() {
            return Err(self.damaged("row longer than its chunk"));
        }
        let key = self.at + ROW_HEAD + key;
        Ok((table, key, key + value))
    }
}

impl<R: Read> Rows for SnapshotReader<R> {
    fn next(&mut self) -> Result<Option<RowRef<'_>>, Error> {
        while self.at == self.chunk.len() {
            if !self.ended {
                self.advance()?;
            }
            if self.ended {
                return Ok(None);
            }
        }

        let (table, key_end, end) = self.row()?;
        let start = self.at + ROW_HEAD;
        let (previous_table, previous) = match &mut self.previous {
            Some((previous_table, previous)) => {
                if (*previous_table, &**previous) >= (table, &self.chunk[start..key_end]) {
                    return Err(self.damaged("rows out of order"));
                }
                (previous_table, previous)
            }
            none => {
                let (table, key) = none.insert((table, Vec::new()));
                (table, key)
            }
        };

        *previous_table = table;
        previous.clear();
        previous.extend_from_slice(&self.chunk[start..key_end]);

        self.counts.rows[table as usize] += 1;
        self.at = end;
        Ok(Some((table, &self.chunk[start..key_end], &self.chunk[key_end..end])))
    }
}
