//! Objects deleted by how their names begin.

use coracle_api::Code;
use coracle_recipes::{Forgotten, Named, Verb};
use coracle_store::{Level, Store};
use tokio::time::Instant;

use crate::write::Done;
use crate::{App, Caller, Fault};

impl App {
    /// Delete all objects whose names start with `prefix`, in as many entries as it takes. Answers how many there were.
    ///
    /// # Errors
    /// What can go wrong with any change; some of them may be gone then.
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

    /// What only newer members can do waits until all are: see [`Level`].
    ///
    /// # Errors
    /// Not all are.
    pub async fn needs(&self, level: Level, deadline: Instant) -> Result<(), Fault> {
        if self.has_level(level, deadline).await? {
            return Ok(());
        }
        let detail = "not before every member of the cluster is of this version, and none has --hold-level";
        Err(Fault::new(Code::NotImplemented, detail))
    }

    /// Whether the log has reached a level. A no is never of the past.
    pub(crate) async fn has_level(&self, level: Level, deadline: Instant) -> Result<bool, Fault> {
        let is_there = || self.node.read(Store::level) >= level;
        if is_there() {
            return Ok(true);
        }
        Box::pin(self.barrier(deadline)).await?;
        Ok(is_there())
    }
}
