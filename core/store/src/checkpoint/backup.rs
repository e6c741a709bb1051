//! Keeps compacted values out of a backup.
//!
//! A checkpoint can still have them in two places: at the front of its oldest chunk of changes, which is deleted only
//! as a whole, and in the replies that are stored for retries.

use std::sync::Arc;

use super::head::HeadRow;
use super::{Table, chunk};
use crate::idempotency;
use crate::ids::Revision;
use crate::mvcc::tombstones;

/// Rewrites the rows of a checkpoint, which it must receive in order.
#[derive(Default)]
pub struct BackupFilter {
    compacted: Revision,
    tail_start: Revision,
}

impl BackupFilter {
    /// Returns the key and value that replace a row, or `None` to keep it. A damaged row is kept, so that the backup
    /// fails its verification.
    pub fn replace(&mut self, table: Table, key: &[u8], value: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        match table {
            Table::Head => {
                let head: HeadRow = minicbor::decode(value.get(1..)?).ok()?;
                self.compacted = head.compacted.max(head.etcd_compact_revision.unwrap_or_default());
                self.tail_start = head.tail_start();
                None
            }
            Table::Changes if !tombstones::is_row(key) && *key <= self.tail_start.0.to_be_bytes()[..] => {
                let changes = chunk::decode_changes(value).ok()?.into_iter();
                let kept: Vec<_> = changes.filter(|it| it.revision > self.tail_start).map(Arc::new).collect();

                let mut value = Vec::new();
                chunk::encode_changes(&kept, &mut value);
                Some((kept.first()?.revision.0.to_be_bytes().to_vec(), value))
            }
            Table::Replies => {
                Some((key.to_vec(), idempotency::row_without_values(key, value, self.compacted)?))
            }
            Table::Keys | Table::Changes => None,
        }
    }
}
