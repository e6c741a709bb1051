//! Deletes objects by name prefix.

use coracle_recipes::{DeletedBatch, NamePrefix, RecipeOperation};
use coracle_store::FeatureLevel;

use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

impl App {
    /// Deletes all objects whose names start with `prefix`, in as many log entries as needed. Returns their number.
    ///
    /// # Errors
    /// A write fails. Some objects may already be deleted.
    pub async fn delete_prefix<V: RecipeOperation>(
        &self,
        caller: &Caller,
        prefix: &str,
        operation: fn(NamePrefix) -> V,
        deleted_batch: fn(&V::Outcome) -> Option<&DeletedBatch>,
    ) -> Result<AppReply<u64>, ApiError> {
        self.require_rule(FeatureLevel::delete_by_prefix, caller.deadline).await?;

        let mut deleted = 0;
        let mut part = 0;
        let mut after = None;
        let mut replayed = false;

        loop {
            let names = NamePrefix { prefix: prefix.into(), after };
            let done =
                self.run_recipe(caller.part(part).with_deadline(self.deadline()), operation(names)).await?;
            let batch =
                deleted_batch(&done.outcome).ok_or_else(|| ApiError::unexpected_outcome(&done.outcome))?;

            deleted += batch.count;
            replayed |= done.replayed;
            let Some(last) = &batch.last else {
                return Ok(AppReply { revision: done.revision, replayed, outcome: deleted });
            };
            part += 1;
            after = Some(last.clone());
        }
    }
}
