//! A complete replacement for the checkpoint that has been written but is not live yet.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use coracle_store::checkpoint::Table;

use super::database::{Database, Rows};
use super::{Checkpoint, CheckpointPosition, Error, LiveFile, adopt, lock, pointer};
use crate::runtime::files;

/// A new database file that is durable but not live. Dropping it removes the file, and [`Self::commit`] replaces the
/// old file with it. Before that, the caller can validate what it has built from the rows.
pub struct StagedCheckpoint<'a> {
    checkpoint: &'a Checkpoint,
    number: pointer::FileNumber,
    database: Option<Database>,
    position: CheckpointPosition,
    bytes: u64,
}

impl Checkpoint {
    /// Builds a new database file from ordered rows, and passes each row to `each`.
    pub(crate) fn stage(
        &self,
        rows: &mut impl Rows,
        position: CheckpointPosition,
        each: impl FnMut(Table, &[u8], &[u8]) -> Result<(), Error>,
    ) -> Result<StagedCheckpoint<'_>, Error> {
        self.check_position(&position)?;
        let number = self.take_number();
        let mut staged = StagedCheckpoint { checkpoint: self, number, database: None, position, bytes: 0 };
        let database =
            Database::create(pointer::new_state_file(&self.dir, number), self.options, &*self.storage)?;
        let database = staged.database.insert(database);
        staged.bytes = database.fill(rows, &staged.position, each)?;
        Ok(staged)
    }
}

impl StagedCheckpoint<'_> {
    /// Returns the log position of the rows.
    #[must_use]
    pub fn position(&self) -> &CheckpointPosition {
        &self.position
    }

    /// Durably makes these rows the checkpoint, and deletes the old file. Waits for any write in progress.
    ///
    /// # Errors
    /// [`Error::Backwards`] if a later position has become durable since; [`Error::Full`], [`Error::Io`].
    pub fn commit(mut self) -> Result<CheckpointPosition, Error> {
        let checkpoint = self.checkpoint;
        let _writing = lock(&checkpoint.writing);
        checkpoint.check_position(&self.position)?;
        let Some(database) = self.database.take() else { return Err(Error::Stopped) };
        let database = adopt(&checkpoint.dir, database, self.number)?;
        let position = self.position.clone();
        let live =
            LiveFile { number: self.number, database: Some(Arc::new(database)), position: position.clone() };
        let old = std::mem::replace(&mut *lock(&checkpoint.live), live);
        checkpoint.bytes.store(self.bytes, Ordering::Relaxed);
        // Readers keep the old file open, so it can be unlinked. If that fails, the next start removes it.
        let _ = files::current().remove(&pointer::state_file(&checkpoint.dir, old.number));
        Ok(position)
    }
}

impl Drop for StagedCheckpoint<'_> {
    fn drop(&mut self) {
        drop(self.database.take());
        pointer::discard(&self.checkpoint.dir, self.number);
    }
}
