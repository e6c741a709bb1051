//! Runs the checks of a [`Loader`] without building the state. Each row is dropped once it has been checked.

use super::{LoadError, Loader};
use crate::checkpoint::Table;
use crate::ids::{ResourceType, Revision};
use crate::mvcc::hash;
use crate::program::NoProgram;
use crate::session::Session;
use crate::session::claim::ClaimTable;

/// Accepts the rows that a [`Loader`] accepts, and needs memory for one row only.
pub struct RowVerifier {
    loader: Loader,
    /// Sum of the hashes of the key rows so far.
    sum: u128,
    /// Revision of the newest change in the history so far.
    newest: Option<Revision>,
    scratch: Vec<u8>,
}

impl Default for RowVerifier {
    fn default() -> Self {
        Self { loader: Loader::new(Box::new(NoProgram)), sum: 0, newest: None, scratch: Vec::new() }
    }
}

impl RowVerifier {
    /// Check one row. Rows come in the order that [`Loader`] requires.
    ///
    /// # Errors
    /// The row does not decode, or does not follow the rows before it.
    pub fn row(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        let loader = &mut self.loader;
        loader.row(table, key, value)?;

        let inconsistent = |reason: &str| LoadError::Row { table, reason: reason.into() };
        let tail_start = loader.head.as_ref().ok_or(LoadError::MissingHead)?.1.tail_start();
        for (key, record) in std::mem::take(&mut loader.keys).iter() {
            if key.resource_type() == ResourceType::SESSION && Session::decode(&record.value).is_err() {
                return Err(inconsistent("invalid session"));
            }
            self.sum = self.sum.wrapping_add(hash::row(key, record, &mut self.scratch));
        }

        for change in loader.chunks.drain(..).flatten().filter(|change| change.revision > tail_start) {
            if change.revision != self.newest.unwrap_or(tail_start).next() {
                return Err(inconsistent("the history has a gap"));
            }
            self.newest = Some(change.revision);
        }

        if table == Table::Replies {
            loader.legacy_replies.clear();
            loader.replies.release_loaded();
            loader.claims = ClaimTable::default();
        }
        Ok(())
    }

    /// Check the rows against the head row.
    ///
    /// # Errors
    /// As [`Loader::finish`].
    pub fn finish(self) -> Result<(), LoadError> {
        let (_, head, _) = self.loader.head.ok_or(LoadError::MissingHead)?;
        let expected = u128::from_be_bytes(*head.hash);
        let actual = hash::state(self.sum, head.revision, head.epoch.0);
        if actual != expected {
            return Err(LoadError::Hash { expected, actual });
        }
        if self.newest.unwrap_or(head.tail_start()) != head.revision {
            let reason = "the history ends before the revision".into();
            return Err(LoadError::Row { table: Table::Changes, reason });
        }
        Ok(())
    }
}
