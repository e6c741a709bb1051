//! Verifies and summarizes a snapshot from any reader, in one pass and in constant memory.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use coracle_store::checkpoint::Table;
use coracle_store::{FeatureLevel, Incarnation, LoadError, ResourceType, Revision, Settings, Timestamp};
use minicbor::Decode;
use minicbor::bytes::ByteArray;

use super::reader::SnapshotReader;
use crate::runtime::priority;
use crate::storage::checkpoint::{CheckpointPosition, Error, Rows, table_name};

/// A summary of a snapshot: its position, its head row, and the amount of data per resource type.
#[derive(Debug, Clone)]
pub struct SnapshotSummary {
    pub position: CheckpointPosition,
    pub level: FeatureLevel,
    pub head: SnapshotHeadRow,
    pub resource_types: BTreeMap<ResourceType, RecordTotals>,
    /// The size of the file in bytes.
    pub bytes: u64,
}

/// The fields of the store's head row that are shown to operators. The CBOR field numbers must match the store's.
#[derive(Debug, Clone, Decode)]
pub struct SnapshotHeadRow {
    #[n(0)]
    pub revision: Revision,
    /// Log time of the last entry.
    #[n(1)]
    pub time: Timestamp,
    #[n(2)]
    pub epoch: u64,
    #[n(3)]
    pub settings: Settings,
    /// The history starts after this revision.
    #[n(4)]
    pub compacted: Revision,
    #[n(5)]
    hash: ByteArray<16>,
    /// The incarnation, and the revision at which it was set. `None` in a snapshot taken below level 7.
    #[n(12)]
    pub incarnation: Option<(Incarnation, Revision)>,
    #[n(19)]
    pub calendar: Option<coracle_store::Calendar>,
}

/// A number of records, and their size in bytes before compression.
#[derive(Debug, Clone, Copy, Default)]
pub struct RecordTotals {
    pub records: u64,
    pub bytes: u64,
}

impl SnapshotHeadRow {
    /// The state hash at the revision.
    #[must_use]
    pub fn hash(&self) -> u128 {
        u128::from_be_bytes(*self.hash)
    }

    /// Parses the head row. An unknown feature level is parsed if possible, so that an older client can still save
    /// backups.
    pub(crate) fn parse(row: &[u8]) -> Result<(FeatureLevel, Self), LoadError> {
        let (&level, rest) = row.split_first().ok_or(LoadError::MissingHead)?;
        match minicbor::decode(rest) {
            Ok(head) => Ok((FeatureLevel(level), head)),
            Err(_) if !FeatureLevel(level).is_supported() => Err(LoadError::Newer(FeatureLevel(level))),
            Err(error) => Err(LoadError::Row { table: Table::Head, reason: error.to_string() }),
        }
    }
}

/// Reads a snapshot to its end, verifies every checksum and count, and passes each row to `each`. `file` is the name
/// used in errors.
///
/// # Errors
/// [`Error::Snapshot`], [`Error::Newer`], [`Error::Older`]; [`Error::Row`] with the error of `each`; [`Error::Io`].
pub fn verify_and_summarize(
    bytes: impl Read,
    file: &Path,
    mut each: impl FnMut(Table, &[u8], &[u8]) -> Result<(), LoadError>,
) -> Result<SnapshotSummary, Error> {
    let wrong = |table, e: LoadError| Error::Row {
        file: file.to_owned(),
        table: table_name(table),
        source: e.into(),
    };

    let mut reader = SnapshotReader::new(bytes, file)?;
    let mut head = None;
    let mut families = BTreeMap::<ResourceType, RecordTotals>::new();
    while let Some((table, key, value)) = reader.next()? {
        match (table, key.first()) {
            (Table::Head, _) => head = Some(SnapshotHeadRow::parse(value).map_err(|e| wrong(table, e))?),
            (Table::Keys, Some(family)) => {
                let amount = families.entry(ResourceType(*family)).or_default();
                amount.records += 1;
                amount.bytes += (key.len() + value.len()) as u64;
            }
            _ => {}
        }

        each(table, key, value).map_err(|e| wrong(table, e))?;
        priority::pause_if_due();
    }

    let (level, head) = head.ok_or_else(|| wrong(Table::Head, LoadError::MissingHead))?;
    Ok(SnapshotSummary {
        position: reader.position().clone(),
        level,
        head,
        resource_types: families,
        bytes: reader.offset(),
    })
}

/// Reads only the beginning of a snapshot: its position and its head row. The rest of the file is not checked.
///
/// # Errors
/// As [`verify_and_summarize`].
pub fn peek(bytes: impl Read, file: &Path) -> Result<(CheckpointPosition, SnapshotHeadRow), Error> {
    let mut reader = SnapshotReader::new(bytes, file)?;
    let head = match reader.next()? {
        Some((Table::Head, _, row)) => SnapshotHeadRow::parse(row),
        _ => Err(LoadError::MissingHead),
    };
    let wrong =
        |e: LoadError| Error::Row { file: file.to_owned(), table: table_name(Table::Head), source: e.into() };
    Ok((reader.position().clone(), head.map_err(wrong)?.1))
}
