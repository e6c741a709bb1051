//! Deletes objects by name prefix, and checks that the cluster has the feature level that an operation needs.

use coracle_api::Code;
use coracle_recipes::{Forgotten, Named, Verb};
use coracle_store::{Level, Store};
use tokio::time::Instant;

use crate::write::Done;
use crate::{App, Caller, Fault};

impl App {
    /// Deletes all objects whose names start with `prefix`, in as many log entries as needed. Returns their number.
    ///
    /// # Errors
    /// A write fails. Some objects may already be deleted.
    pub async fn delete_named<V: Verb>(
        &self,
        caller: &Caller,
        prefix: &str,
        operation: fn(Named) -> V,
        forgotten: fn(&V::Outcome) -> Option<&Forgotten>,
    ) -> Result<Done<u64>, Fault> {
        self.needs(Level::TWO, caller.deadline).await?;
        let (mut deleted, mut part, mut after, mut replayed) = (0, 0, None, false);
        loop {
            let named = Named { prefix: prefix.into(), after };
            let done = self.run(caller.part(part).until(self.deadline()), operation(named)).await?;
            let forgotten = forgotten(&done.outcome).ok_or_else(|| Fault::odd(&done.outcome))?;
            deleted += forgotten.count;
            replayed |= done.replayed;
            if forgotten.last.is_none() {
                return Ok(Done { revision: done.revision, replayed, outcome: deleted });
            }
            (part, after) = (part + 1, forgotten.last.clone());
        }
    }

    /// Requires that the cluster has reached a feature level. See [`Level`].
    ///
    /// # Errors
    /// `not_implemented` if it has not, or the leader cannot be reached in time.
    pub async fn needs(&self, level: Level, deadline: Instant) -> Result<(), Fault> {
        if self.has_level(level, deadline).await? {
            return Ok(());
        }
        let detail = "the cluster's feature level is too low for this request; upgrade every member to this version, and remove --hold-level";
        Err(Fault::new(Code::NotImplemented, detail))
    }

    /// Whether the cluster has reached a feature level. The node catches up before it returns false.
    pub(crate) async fn has_level(&self, level: Level, deadline: Instant) -> Result<bool, Fault> {
        let is_there = || self.node.read(Store::level) >= level;
        if is_there() {
            return Ok(true);
        }
        Box::pin(self.barrier(deadline)).await?;
        Ok(is_there())
    }
}
