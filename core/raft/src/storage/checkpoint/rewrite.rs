//! Rewrites the checkpoint into a new file, by merging the rows of the old file with the changed rows.
//!
//! redb writes new pages before it frees the ones they replace, so an in-place write that runs out of space leaves the
//! file larger than before. A new file takes only the space of the remaining rows, and is removed if it fails.

use std::cmp::Ordering;

use coracle_store::checkpoint::{self, Row, RowCursor, RowSource};

use super::database::{RowRef, Rows};
use super::view::StoredRows;
use super::{Checkpoint, CheckpointPosition, Error};
use crate::runtime::priority;

impl Checkpoint {
    /// Writes the merged rows to a new file and makes it live. Current readers keep using the old file.
    pub(super) fn rewrite(
        &self,
        changed: &dyn RowSource,
        position: &CheckpointPosition,
    ) -> Result<(), Error> {
        let (_database, view) = self.view()?;
        let mut rows = MergedRows::new(view.rows(), changed.rows(&mut priority::pause_if_due))?;
        self.stage(&mut rows, position.clone(), |_, _, _| Ok(()))?.commit()?;
        Ok(())
    }
}

struct MergedRows<'a> {
    stored: StoredRows<'a>,
    changed: Box<dyn RowCursor + 'a>,
    /// The next stored row. `new` is the next changed row.
    old: Option<Row>,
    new: Option<Row>,
    row: Option<Row>,
}

fn to_owned_row((table, key, value): checkpoint::RowRef<'_>) -> Row {
    Row { table, key: key.to_vec(), value: value.map(<[u8]>::to_vec) }
}

impl<'a> MergedRows<'a> {
    fn new(stored: StoredRows<'a>, changed: Box<dyn RowCursor + 'a>) -> Result<Self, Error> {
        let mut merged = Self { stored, changed, old: None, new: None, row: None };
        merged.take_old()?;
        merged.take_new();
        Ok(merged)
    }

    fn take_old(&mut self) -> Result<Option<Row>, Error> {
        let next = self.stored.next()?.map(|(table, key, value)| to_owned_row((table, key, Some(value))));
        Ok(std::mem::replace(&mut self.old, next))
    }

    fn take_new(&mut self) -> Option<Row> {
        let next = self.changed.next().map(to_owned_row);
        std::mem::replace(&mut self.new, next)
    }
}

impl Rows for MergedRows<'_> {
    fn next(&mut self) -> Result<Option<RowRef<'_>>, Error> {
        loop {
            let order = match (&self.old, &self.new) {
                (Some(old), Some(new)) => (old.table, &old.key).cmp(&(new.table, &new.key)),
                (_, None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            self.row = match order {
                Ordering::Less => self.take_old()?,
                Ordering::Equal => self.take_old().map(|_| self.take_new())?,
                Ordering::Greater => self.take_new(),
            };

            // Skip removed rows.
            if self.row.as_ref().is_none_or(|row| row.value.is_some()) {
                break;
            }
        }

        let row = self.row.as_ref();
        Ok(row.and_then(|row| Some((row.table, &*row.key, row.value.as_deref()?))))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::convert::Infallible;

    use coracle_store::checkpoint::Table;

    use super::*;
    use crate::storage::checkpoint::Options;

    #[test]
    fn rewrite_equals_in_place_write() {
        let dir = tempfile::tempdir().unwrap();
        let (checkpoint, position) = Checkpoint::open(dir.path(), Options::default()).unwrap();
        let mut expected = BTreeMap::new();
        // Each round changes different rows: before, between and after the existing ones, and in all tables.
        for round in 1..=6_u8 {
            let mut changed = Vec::new();
            for (table, n) in Table::ALL.into_iter().flat_map(|table| (0..60_u8).map(move |n| (table, n))) {
                if n % (round + 1) == 0 {
                    let value = ((n + round) % 3 != 0).then(|| vec![round; usize::from(n) * 100]);
                    changed.push(Row { table, key: vec![n], value });
                }
            }
            checkpoint.rewrite(&changed, &position).unwrap();
            for Row { table, key, value } in changed {
                match value {
                    Some(value) => expected.insert((table, key), value),
                    None => expected.remove(&(table, key)),
                };
            }
            let mut found = BTreeMap::new();
            let row = |table, key: &[u8], value: &[u8]| {
                found.insert((table, key.to_vec()), value.to_vec());
                Ok::<_, Infallible>(())
            };
            checkpoint.load(row).unwrap();
            assert!(found == expected, "round {round}");
        }
    }
}
