//! Runs requests that need several log entries, such as the deletion of objects by name prefix.

use coracle_recipes::{DeletedBatch, NamePrefix, RecipeOperation};

use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

impl App {
    /// Runs one of the log entries of a request that needs several, each with its own deadline and idempotency key.
    ///
    /// # Errors
    /// As [`App::write`]. After the first part, the request has had an effect whatever the error is.
    pub(crate) async fn run_part<V: RecipeOperation>(
        &self,
        caller: &Caller,
        part: u64,
        operation: V,
    ) -> Result<AppReply<V::Outcome>, ApiError> {
        let done = self.run_recipe(caller.part(part).with_deadline(self.deadline()), operation).await;
        done.map_err(|error| if part > 0 { error.with_unknown_effect() } else { error })
    }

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
        let mut deleted = 0;
        let mut part = 0;
        let mut after = None;
        let mut replayed = false;

        loop {
            let names = NamePrefix { prefix: prefix.into(), after };
            let done = self.run_part(caller, part, operation(names)).await?;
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
