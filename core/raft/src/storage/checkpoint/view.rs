//! Reads the rows of one commit from a database file. Later commits do not affect the read.

use std::array;
use std::path::{Path, PathBuf};

use coracle_store::checkpoint::Table;
use redb::{OwnedAccessGuard, OwnedRange, ReadTransaction, ReadableTable, ReadableTableMetadata};

use super::database::{
    ABOUT, ABOUT_SEED, FORMAT_KEY, POSITION_KEY, RowRef, Rows, UNFINISHED_KEY, definition, table_name, unseal,
};
use super::{CheckpointPosition, Error, FORMAT};

type Bytes = &'static [u8];

/// One consistent state of the file.
pub(super) struct ReadView {
    txn: ReadTransaction,
    path: PathBuf,
    pub(super) position: CheckpointPosition,
}

impl ReadView {
    pub(super) fn new(txn: ReadTransaction, path: PathBuf) -> Result<Self, Error> {
        let about = txn.open_table(ABOUT).map_err(Error::redb("about", &path))?;
        let field = |key: &[u8]| -> Result<Vec<u8>, Error> {
            let sealed = about.get(key).map_err(Error::redb("about", &path))?;
            let sealed = sealed.ok_or_else(|| Error::damaged(&path, "about", "no position"))?;
            let value = unseal(ABOUT_SEED, key, sealed.value());
            Ok(value.ok_or_else(|| Error::damaged(&path, "about", "wrong checksum"))?.to_vec())
        };

        let format = field(FORMAT_KEY)?;
        let found = format
            .try_into()
            .map(u32::from_le_bytes)
            .map_err(|_| Error::damaged(&path, "about", "no format"))?;
        Error::check_format(&path, found, FORMAT)?;

        if about.get(UNFINISHED_KEY).map_err(Error::redb("about", &path))?.is_some() {
            return Err(Error::damaged(&path, "about", "a write was not finished"));
        }
        let position = CheckpointPosition::decode(&field(POSITION_KEY)?)
            .map_err(|e| Error::damaged(&path, "about", &e))?;
        Ok(Self { txn, path, position })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a cursor that verifies and yields every row, in table and key order.
    pub(super) fn rows(&self) -> StoredRows<'_> {
        StoredRows { view: self, tables: Table::ALL.into_iter(), open: None, row: None }
    }

    fn open(&self, table: Table) -> Result<Option<OpenTable>, Error> {
        let failed = |e| Error::redb(table_name(table), &self.path)(e);
        let open = match self.txn.open_table(definition(table)) {
            Ok(open) => open,
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(e) => return Err(Error::redb(table_name(table), &self.path)(e)),
        };
        let left = open.len().map_err(failed)?;
        Ok(Some(OpenTable { table, left, rows: open.range_owned(..).map_err(failed)? }))
    }
}

/// A table that is being read, and the number of its remaining rows.
struct OpenTable {
    table: Table,
    left: u64,
    rows: OwnedRange<Bytes, Bytes>,
}

/// A cursor over the rows of a view.
pub(super) struct StoredRows<'a> {
    view: &'a ReadView,
    tables: array::IntoIter<Table, 4>,
    open: Option<OpenTable>,
    row: Option<(Table, OwnedAccessGuard<Bytes>, OwnedAccessGuard<Bytes>)>,
}

impl StoredRows<'_> {
    fn advance(&mut self) -> Result<(), Error> {
        self.row = None;
        loop {
            let Some(open) = &mut self.open else {
                let Some(table) = self.tables.next() else { return Ok(()) };
                self.open = self.view.open(table)?;
                continue;
            };

            let table = open.table;
            if let Some(row) = open.rows.next() {
                let (key, sealed) = row.map_err(Error::redb(table_name(table), &self.view.path))?;
                open.left = open.left.wrapping_sub(1);
                self.row = Some((table, key, sealed));
                return Ok(());
            }

            if open.left != 0 {
                return Err(Error::damaged(&self.view.path, table_name(table), "wrong number of rows"));
            }
            self.open = None;
        }
    }
}

impl Rows for StoredRows<'_> {
    fn next(&mut self) -> Result<Option<RowRef<'_>>, Error> {
        self.advance()?;
        let Some((table, key, sealed)) = &self.row else { return Ok(None) };
        let value = unseal(*table as u8, key.value(), sealed.value());
        let damaged = || Error::damaged(&self.view.path, table_name(*table), "wrong checksum of a row");
        Ok(Some((*table, key.value(), value.ok_or_else(damaged)?)))
    }
}
