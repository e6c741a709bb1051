//! Keeps deleted values and finished messages out of a backup.
//!
//! A checkpoint has them in two places: in the history, which a restore discards anyway, and in the replies that are stored
//! for retries.

use super::Table;
use super::head::HeadRow;
use crate::mvcc::hash;
use crate::program::HasMessages;
use crate::store::Store;
use crate::{cbor, idempotency};

/// Rewrites the rows of a checkpoint.
pub struct BackupFilter {
    has_messages: HasMessages,
}

/// What a backup has in place of a row.
pub enum BackupRow {
    /// The row itself. That includes a damaged one, so that the backup fails its verification.
    Kept,
    Replaced(Vec<u8>),
    Omitted,
}

impl Store {
    #[must_use]
    pub fn backup_filter(&self) -> BackupFilter {
        BackupFilter { has_messages: self.program.has_messages() }
    }
}

impl BackupFilter {
    #[must_use]
    pub fn filter(&self, table: Table, key: &[u8], value: &[u8]) -> BackupRow {
        let replacement = match table {
            Table::Head => head_without_history(value),
            Table::Replies => idempotency::row_without_values(key, value, self.has_messages),
            Table::Changes => return BackupRow::Omitted,
            Table::Keys => None,
        };
        replacement.map_or(BackupRow::Kept, BackupRow::Replaced)
    }
}

fn head_without_history(row: &[u8]) -> Option<Vec<u8>> {
    let (level, encoded) = hash::strip_checksum(row)?.split_first()?;
    let mut head: HeadRow = minicbor::decode(encoded).ok()?;
    head.compacted = head.revision;
    head.evicted = None;
    head.tombstones_since = head.tombstones_since.and(Some(head.revision));

    let mut row = vec![*level];
    cbor::append(&head, &mut row);
    hash::append_checksum(&mut row);
    Some(row)
}
