//! Reads the settings of an object for a change that keeps some of them, so that it undoes no concurrent change.

use coracle_recipes::Condition;
use coracle_store::{Key, Revision, Store};

use crate::{ApiError, App, Caller};

impl App {
    /// Reads the current settings that are stored under `key`. A write of the returned caller fails with
    /// `revision_mismatch` if they have changed since. Until every member is upgraded, the later write wins instead.
    ///
    /// # Errors
    /// The leader cannot be reached in time.
    pub async fn read_settings<S>(
        &self,
        caller: &Caller,
        key: &Key,
        read: impl FnOnce(&Store) -> S,
    ) -> Result<(Caller, S), ApiError> {
        self.read_barrier(caller.deadline).await?;

        Ok(self.node.read(|store| {
            let mut guarded = caller.clone();
            if store.level().changes_single_settings() {
                let revision = store.view().get(key).map_or(Revision(0), |record| record.mod_revision);
                guarded.guards.push(Condition::Unchanged(key.clone(), revision).encode());
            }
            (guarded, read(store))
        }))
    }
}
