//! Deletes objects by name prefix, and checks that the cluster has the feature level that an operation needs.

use coracle_api::Code;
use coracle_recipes::{DeletedBatch, NamePrefix, RecipeOperation};
use coracle_store::{FeatureLevel, Store};
use tokio::time::Instant;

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
        forgotten: fn(&V::Outcome) -> Option<&DeletedBatch>,
    ) -> Result<AppReply<u64>, ApiError> {
        self.require_level(FeatureLevel::UNIQUE_TOKENS, caller.deadline).await?;
        let (mut deleted, mut part, mut after, mut replayed) = (0, 0, None, false);
        loop {
            let named = NamePrefix { prefix: prefix.into(), after };
            let done =
                self.run_recipe(caller.part(part).with_deadline(self.deadline()), operation(named)).await?;
            let forgotten =
                forgotten(&done.outcome).ok_or_else(|| ApiError::unexpected_outcome(&done.outcome))?;
            deleted += forgotten.count;
            replayed |= done.replayed;
            if forgotten.last.is_none() {
                return Ok(AppReply { revision: done.revision, replayed, outcome: deleted });
            }
            (part, after) = (part + 1, forgotten.last.clone());
        }
    }

    /// Requires that the cluster has reached a feature level. See [`Level`].
    ///
    /// # Errors
    /// `not_implemented` if it has not, or the leader cannot be reached in time.
    pub async fn require_level(&self, level: FeatureLevel, deadline: Instant) -> Result<(), ApiError> {
        if self.has_level(level, deadline).await? {
            return Ok(());
        }
        let detail = "the cluster's feature level is too low for this request; upgrade every member to this version, and remove --hold-level";
        Err(ApiError::new(Code::NotImplemented, detail))
    }

    /// Whether the cluster has reached a feature level. The node catches up before it returns false.
    pub(crate) async fn has_level(&self, level: FeatureLevel, deadline: Instant) -> Result<bool, ApiError> {
        let exists = || self.node.read(Store::level) >= level;
        if exists() {
            return Ok(true);
        }
        Box::pin(self.read_barrier(deadline)).await?;
        Ok(exists())
    }
}
