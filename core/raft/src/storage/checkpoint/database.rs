//! One redb database file, which holds checksummed rows and the log position that they represent.

use std::ops::Bound;
use std::path::PathBuf;

use coracle_store::checkpoint::{RowCursor, Table};
use redb::{Durability, ReadableDatabase, TableDefinition, WriteTransaction};

use super::backend::{DatabaseOpener, PacedFile};
use super::view::ReadView;
use super::{CheckpointPosition, Error, FORMAT, Options};
use crate::runtime::files;
use crate::runtime::priority;

type Definition = TableDefinition<'static, &'static [u8], &'static [u8]>;

/// The metadata table, which holds the format version and the position. It is not one of the store's tables.
pub(super) const ABOUT: Definition = TableDefinition::new("about");
pub(super) const ABOUT_SEED: u8 = 0xff;
pub(super) const FORMAT_KEY: &[u8] = b"format";
pub(super) const POSITION_KEY: &[u8] = b"position";
/// Present only between the parts of a write. It reaches the disk only if redb makes a part durable on its own.
pub(super) const UNFINISHED_KEY: &[u8] = b"unfinished";
const PAGE_BYTES: usize = 4096;
/// The size of the checksum after each value: a CRC32C over the table, the key length, the key and the value.
const CHECKSUM_BYTES: usize = 4;

/// Returns the name of a table on disk and in errors.
pub(crate) fn table_name(table: Table) -> &'static str {
    match table {
        Table::Head => "head",
        Table::Keys => "keys",
        Table::Changes => "changes",
        Table::Replies => "replies",
    }
}

pub(super) fn definition(table: Table) -> Definition {
    TableDefinition::new(table_name(table))
}

/// Computes a row's checksum, which ensures that a read returns either what was written or an error.
fn checksum(table: u8, key: &[u8], value: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut head = [table, 0, 0, 0, 0];
    head[1..].copy_from_slice(&u32::try_from(key.len()).unwrap_or(u32::MAX).to_le_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c(&head), key);
    crc32c::crc32c_append(crc, value).to_le_bytes()
}

fn seal(buffer: &mut Vec<u8>, table: u8, key: &[u8], value: &[u8]) {
    buffer.clear();
    buffer.extend_from_slice(value);
    buffer.extend_from_slice(&checksum(table, key, value));
}

pub(super) fn unseal<'a>(table: u8, key: &[u8], sealed: &'a [u8]) -> Option<&'a [u8]> {
    let (value, seal) = sealed.split_last_chunk::<CHECKSUM_BYTES>()?;
    (*seal == checksum(table, key, value)).then_some(value)
}

/// Table, key and value.
pub(crate) type RowRef<'a> = (Table, &'a [u8], &'a [u8]);

/// A cursor over rows in table and key order.
pub(crate) trait Rows {
    /// Returns the next row, or `None` once the end has been reached and verified.
    fn next(&mut self) -> Result<Option<RowRef<'_>>, Error>;
}

/// The bytes of keys and checksummed values that a write has inserted, and that it has replaced or removed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct WriteSizes {
    pub(super) written: u64,
    pub(super) replaced: u64,
}

/// One database file. redb writes a page twice, and reads it once more, if the page leaves the write buffer (half
/// of the cache) before its transaction ends. So a long write is split into parts: non-durable transactions, and a
/// final one that makes them all durable at once. The caller must not open a [`ReadView`] between parts.
pub(super) struct Database {
    redb: redb::Database,
    pub(super) path: PathBuf,
    /// The number of pages that one part may dirty.
    part_pages: usize,
}

/// Returns the number of pages that a row may dirty, not counting branch pages. redb allocates a power of two.
fn pages(key: &[u8], value: Option<&[u8]>) -> usize {
    (1 + (key.len() + value.map_or(0, <[u8]>::len)) / PAGE_BYTES).next_power_of_two()
}

impl Database {
    fn new(redb: redb::Database, path: PathBuf, options: Options) -> Self {
        // A quarter of the cache; the rest of the write buffer is for branches and the lists of freed pages.
        Self { redb, path, part_pages: (options.cache_bytes / 4 / PAGE_BYTES).max(1) }
    }

    /// Creates a durable file with no rows.
    pub(super) fn create(
        path: PathBuf,
        options: Options,
        storage: &dyn DatabaseOpener,
    ) -> Result<Self, Error> {
        let _ = files::current().remove(&path);
        let file = storage.open(&path, true).map_err(Error::io("create", &path))?;
        let redb = redb::Database::builder()
            .set_cache_size(options.cache_bytes)
            .create_with_backend(PacedFile::new(file, options.unsynced_bytes))
            .map_err(Error::redb("create", &path))?;
        let database = Self::new(redb, path, options);
        let txn = database.begin()?;
        database.put_about(&txn, FORMAT_KEY, &FORMAT.to_le_bytes())?;
        database.put_about(&txn, POSITION_KEY, &CheckpointPosition::default().encode())?;
        database.commit(txn)?;
        Ok(database)
    }

    /// Opens an existing file and verifies every page against redb's checksums. That takes half a second for a million
    /// rows, but without it redb may panic on a damaged page instead of reporting it.
    pub(super) fn open(path: PathBuf, options: Options, storage: &dyn DatabaseOpener) -> Result<Self, Error> {
        let file = storage.open(&path, false).map_err(Error::io("open", &path))?;
        // redb would make a new database of an empty file.
        if file.len().map_err(Error::redb("open", &path))? == 0 {
            return Err(Error::damaged(&path, "file", "empty"));
        }
        let redb = redb::Database::builder()
            .set_cache_size(options.cache_bytes)
            .set_check_integrity_on_open(true)
            .create_with_backend(PacedFile::new(file, options.unsynced_bytes))
            .map_err(Error::redb("open", &path))?;
        Ok(Self::new(redb, path, options))
    }

    fn begin(&self) -> Result<WriteTransaction, Error> {
        let mut txn = self.redb.begin_write().map_err(Error::redb("begin", &self.path))?;
        // With two-phase commit, a damaged last commit is an error on open, never a silent rollback to the one before.
        // Quick repair costs one more page per commit.
        txn.set_two_phase_commit(true);
        txn.set_quick_repair(true);
        Ok(txn)
    }

    fn commit(&self, txn: WriteTransaction) -> Result<(), Error> {
        txn.commit().map_err(Error::redb("commit", &self.path))
    }

    /// Commits a part that is not the last, and begins the next.
    fn commit_part(&self, mut txn: WriteTransaction, first: bool) -> Result<WriteTransaction, Error> {
        if first {
            self.put_about(&txn, UNFINISHED_KEY, &[])?;
        }
        txn.set_two_phase_commit(false);
        txn.set_quick_repair(false);
        txn.set_durability(Durability::None).map_err(|e| Error::damaged(&self.path, "commit", &e))?;
        self.commit(txn)?;
        self.begin()
    }

    /// Commits the last part, which makes all parts durable.
    fn commit_last(&self, txn: WriteTransaction, position: &CheckpointPosition) -> Result<(), Error> {
        {
            let mut about = txn.open_table(ABOUT).map_err(Error::redb("write about", &self.path))?;
            about.remove(UNFINISHED_KEY).map_err(Error::redb("write about", &self.path))?;
        }
        self.put_about(&txn, POSITION_KEY, &position.encode())?;
        self.commit(txn)
    }

    fn put_about(&self, txn: &WriteTransaction, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let mut sealed = Vec::new();
        seal(&mut sealed, ABOUT_SEED, key, value);
        let mut table = txn.open_table(ABOUT).map_err(Error::redb("write about", &self.path))?;
        table.insert(key, &*sealed).map_err(Error::redb("write about", &self.path))?;
        Ok(())
    }

    /// Writes and removes rows, atomically and durably. The rows of each table should be adjacent and in key order,
    /// because neighboring rows share a page.
    pub(super) fn write(
        &self,
        rows: &mut dyn RowCursor,
        position: &CheckpointPosition,
    ) -> Result<WriteSizes, Error> {
        let mut txn = self.begin()?;
        let mut moved = WriteSizes::default();
        let mut first = true;
        let mut dirty = 0;
        let mut sealed = Vec::new();
        let mut row = rows.next();

        while let Some((table, ..)) = row {
            if dirty >= self.part_pages {
                txn = self.commit_part(txn, std::mem::take(&mut first))?;
                dirty = 0;
            }

            let mut open = txn.open_table(definition(table)).map_err(Error::redb("write", &self.path))?;
            while let Some((same, key, value)) = row
                && same == table
                && dirty < self.part_pages
            {
                dirty += pages(key, value);
                let before = if let Some(value) = value {
                    seal(&mut sealed, table as u8, key, value);
                    moved.written += (key.len() + sealed.len()) as u64;
                    open.insert(key, &*sealed).map_err(Error::redb("write", &self.path))?
                } else {
                    open.remove(key).map_err(Error::redb("write", &self.path))?
                };
                moved.replaced += before.map_or(0, |before| key.len() + before.value().len()) as u64;
                priority::pause_if_due();
                row = rows.next();
            }
        }

        self.commit_last(txn, position)?;
        Ok(moved)
    }

    /// Durably fills a new, empty file from ordered rows, and passes each row to `each`. Returns the bytes of keys and
    /// checksummed values.
    pub(super) fn fill(
        &self,
        rows: &mut impl Rows,
        position: &CheckpointPosition,
        mut each: impl FnMut(Table, &[u8], &[u8]) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        let mut txn = self.begin()?;
        let mut first = true;
        let mut total = 0;
        let mut sealed = Vec::new();
        let mut row = rows.next()?;

        while let Some((table, ..)) = row {
            let mut bytes = 0;
            {
                let mut open = txn.open_table(definition(table)).map_err(Error::redb("fill", &self.path))?;
                // Appending at a cursor costs half of inserting by key.
                let mut end = open
                    .upper_bound_mut(Bound::Unbounded::<&[u8]>)
                    .map_err(Error::redb("fill", &self.path))?;

                while let Some((same, key, value)) = row
                    && same == table
                    && bytes / PAGE_BYTES < self.part_pages
                {
                    bytes += key.len() + value.len();
                    each(table, key, value)?;
                    seal(&mut sealed, table as u8, key, value);
                    total += (key.len() + sealed.len()) as u64;
                    end.insert_before(key, &*sealed).map_err(|e| match e {
                        redb::CursorError::Storage(e) => Error::redb("fill", &self.path)(e),
                        e => Error::damaged(&self.path, table_name(table), &e),
                    })?;
                    priority::pause_if_due();
                    row = rows.next()?;
                }
                end.close().map_err(Error::redb("fill", &self.path))?;
            }

            if row.is_some() {
                txn = self.commit_part(txn, std::mem::take(&mut first))?;
            }
        }

        self.commit_last(txn, position)?;
        Ok(total)
    }

    /// Returns a read-only view of the last commit, which later commits do not affect.
    pub(super) fn view(&self) -> Result<ReadView, Error> {
        let txn = self.redb.begin_read().map_err(Error::redb("read", &self.path))?;
        ReadView::new(txn, self.path.clone())
    }
}
