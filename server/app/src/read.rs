//! The one door for reads: how fresh the state has to be, and whether to wait until it is another. What is read there:
//! [`crate::look`], or the family.

use std::future::Future;
use std::time::Duration;

use coracle_api::{Code, Span};
use coracle_raft::node::{Circumstance, Node, Watch};
use coracle_raft::world;
use coracle_store::{Revision, Selection, Store};
use futures::FutureExt;
use tokio::time::Instant;

use crate::rest::{Leave, Woken};
use crate::soon::Soon;
use crate::{Admitted, App, Caller, Fault};

/// Changes and events looked at under one hold of the state's lock.
const SCAN: usize = 2048;
/// How many revisions ahead of the cluster a reader may wait on purpose.
pub(crate) const AHEAD: u64 = 1000;

/// How fresh the state has to be for a read.
#[derive(Debug, Clone, Copy, Default)]
pub struct Freshness {
    /// Whatever this node has, unless it is older than `max_stale`. Otherwise all that was acknowledged before.
    pub stale: bool,
    pub max_stale: Option<Span>,
    /// This node must have at least this revision.
    pub min_revision: Option<Revision>,
}

/// A long poll: answer when something after `after` happened, or nothing did for `wait`.
#[derive(Debug, Clone, Copy)]
pub struct LongPoll {
    pub wait: Span,
    pub after: Option<Revision>,
}

impl App {
    /// Make sure that this node reflects everything acknowledged before.
    ///
    /// # Errors
    /// Nobody could be asked in time.
    pub(crate) async fn barrier(&self, deadline: Instant) -> Result<(), Fault> {
        let behind = |circumstance| match circumstance {
            // Nothing was decided for whoever only reads.
            Circumstance::Behind => Circumstance::NoLeader,
            other => other,
        };
        Ok(self.node.read_barrier(deadline).await.map_err(behind)?)
    }

    /// Wait until this node has a revision, which may never come to be.
    ///
    /// # Errors
    /// It has not in time.
    pub(crate) async fn reach(&self, revision: Revision, deadline: Instant) -> Result<(), Fault> {
        if self.node.wait_revision(revision, deadline).await.is_ok() {
            return Ok(());
        }
        let newest = self.revision();
        let detail = format!("this node has not got so far in time min_revision={revision} newest={newest}");
        let fault = Fault::new(Code::NotReady, detail);
        Err(fault.with("min_revision", revision).with("newest", newest).at_revision(newest))
    }

    /// The door: bring this node to where a caller may look at what it wants to read.
    ///
    /// # Errors
    /// It does not get there in time.
    pub async fn settle(&self, caller: &Caller, what: &Selection, freshness: Freshness) -> Result<(), Fault> {
        let Caller { principal, deadline, .. } = caller;
        tracing::trace!(who = ?principal, ?what, "reads");
        let deadline = *deadline;
        if let Some(revision) = freshness.min_revision {
            self.reach(revision, deadline).await?;
        }
        let too_old = |max: Span| self.node.staleness() > max.as_duration();
        if !freshness.stale {
            self.barrier(deadline).await?;
        } else if freshness.max_stale.is_some_and(too_old) {
            self.barrier(deadline).await?;
            self.node.was_fresh(caller.received);
        }
        Ok(())
    }

    /// Whether a position that a reader names lies beyond the `newest` of the whole cluster, and not only of this node.
    /// Then the reader has it from another history: the cluster was made anew.
    ///
    /// # Errors
    /// Nobody could be asked in time.
    pub(crate) async fn is_foreign(
        &self,
        caller: &Caller,
        position: u64,
        newest: impl Fn(&Store) -> u64,
    ) -> Result<bool, Fault> {
        if position <= self.node.read(&newest) {
            return Ok(false);
        }
        Box::pin(self.barrier(caller.deadline)).await?;
        Ok(position > self.node.read(&newest))
    }

    /// Whether a reader stays though the node is cut off: it comes while that is so, and takes a state of any age.
    pub(crate) fn stays(&self, freshness: Freshness) -> bool {
        freshness.stale && freshness.max_stale.is_none() && self.is_cut_off()
    }

    /// What to wait on for a long poll; `None` if something has changed already.
    ///
    /// # Errors
    /// This node does not get to where it may look, or has no place for one more that waits.
    pub async fn quiet(
        &self,
        caller: &Caller,
        poll: LongPoll,
        selection: Selection,
        freshness: Freshness,
    ) -> Result<Option<Quiet>, Fault> {
        let watch = self.node.watch(selection.clone());
        self.settle(caller, &selection, freshness).await?;
        let after = poll.after.unwrap_or_else(|| self.revision());
        if self.is_foreign(caller, after.0, |store| store.revision().0 + AHEAD).await?
            || touched_since(&self.node, &selection, after).await
        {
            return Ok(None);
        }
        let (place, end) = (self.park()?, Instant::now() + jittered(poll.wait.as_duration()));
        Ok(Some(Quiet {
            app: self.clone(),
            watch,
            selection,
            after,
            end,
            stays: self.stays(freshness),
            place,
        }))
    }

    /// Find something in the state: now, or at one of the changes within the selection until `end`. `None`: it was not found
    /// in time.
    pub async fn find<T: Send + 'static>(
        &self,
        selection: Selection,
        end: Instant,
        look: impl Fn(&Store) -> Option<T> + Send + 'static,
    ) -> Soon<(Option<T>, Revision)> {
        let node = self.node.clone();
        let look = move || std::future::ready(node.read(|store| (look(store), store.revision())));
        self.find_with(selection, end, look).await
    }

    /// The same where a look takes a while; it says which revision it shows.
    pub async fn find_with<T: Send + 'static, F: Future<Output = (Option<T>, Revision)> + Send>(
        &self,
        selection: Selection,
        end: Instant,
        look: impl Fn() -> F + Send + 'static,
    ) -> Soon<(Option<T>, Revision)> {
        let watch = self.node.watch(selection);
        let found = look().await;
        if found.0.is_some() || Instant::now() >= end {
            return Soon::Now(found);
        }
        let app = self.clone();
        Soon::Later(Box::pin(async move { app.until(watch, end, found.1, look).await }))
    }

    /// Wait until `look` finds something that was not there at a revision, at most until `end`; it looks at each change
    /// that `watch` tells of, and says which revision it shows. `None`: it was not found in time.
    ///
    /// # Errors
    /// The node stops, or has no place for one more that waits.
    pub async fn until<T, F: Future<Output = (Option<T>, Revision)>>(
        &self,
        mut watch: Watch,
        end: Instant,
        revision: Revision,
        look: impl Fn() -> F,
    ) -> Result<(Option<T>, Revision), Fault> {
        let _place = self.park()?;
        let mut found = (None, revision);
        while found.0.is_none() {
            match self.rest(watch.changed(), Some(end)).await {
                Woken::Changed(_) => found = look().await,
                Woken::Time => break,
                Woken::Leave(why) => return Err(why.into()),
            }
        }
        Ok(found)
    }
}

/// A long poll for which nothing has changed yet.
pub struct Quiet {
    app: App,
    watch: Watch,
    selection: Selection,
    after: Revision,
    end: Instant,
    /// See [`App::stays`].
    stays: bool,
    place: Admitted,
}

impl Quiet {
    /// Wait for a change or the end. True: something has changed. False: nothing did, up to and including the revision.
    ///
    /// # Errors
    /// The node stops, or is cut off.
    pub async fn wait(self) -> Result<(bool, Revision), Fault> {
        let Self { app, mut watch, selection, after, end, stays, place } = self;
        let changed = loop {
            match app.rest(watch.changed(), Some(end)).await {
                Woken::Changed(revision) if revision > after => break true,
                // It was known when the wait began; but only the first change is told, and there may be a newer one.
                Woken::Changed(_) => {
                    // The end of a lease is in no change.
                    let has_ended = |id| app.node.read(|store| store.end_of_lease(id).is_some());
                    if matches!(selection, Selection::Session(id) if has_ended(id))
                        || Box::pin(touched_since(&app.node, &selection, after)).await
                    {
                        break true;
                    }
                }
                Woken::Time => break false,
                Woken::Leave(Leave::CutOff) if stays => {}
                Woken::Leave(why) => return Err(why.into()),
            }
        };
        drop(place);
        if changed {
            return Ok((true, app.revision()));
        }
        let (quiet, revision) = Box::pin(quiet_up_to(&app.node, &mut watch, app.deadline())).await?;
        // What the caller has from a revision that never came is not what is here.
        let never_came =
            after > revision && Box::pin(app.barrier(app.deadline())).await.is_ok() && after > app.revision();
        Ok((!quiet || never_came, revision))
    }
}

/// A revision this node has applied, and whether the watch had nothing to tell up to it.
///
/// # Errors
/// The node does not get there in time.
pub async fn quiet_up_to(
    node: &Node,
    watch: &mut Watch,
    deadline: Instant,
) -> Result<(bool, Revision), Fault> {
    let revision = node.read(Store::revision);
    // Watchers are told before the revision is announced as reached: after this nothing up to it is under way.
    node.wait_revision(revision, deadline).await?;
    Ok((watch.changed().now_or_never().is_none(), revision))
}

/// Whether the selection has changed after a revision, as far as history tells; what is compacted counts as changed.
async fn touched_since(node: &Node, selection: &Selection, mut after: Revision) -> bool {
    loop {
        match node.read(|store| touched_next(store, selection, after)) {
            Ok(touched) => return touched,
            Err(upto) => after = upto,
        }
        tokio::task::yield_now().await;
    }
}

/// The same, or up to where it has not. What others may wait for are a few hundred events.
fn touched_next(store: &Store, selection: &Selection, after: Revision) -> Result<bool, Revision> {
    if after >= store.revision() {
        return Ok(false);
    }
    if let Selection::Key(key) = selection
        && let Some(record) = store.get(key)
    {
        return Ok(record.mod_revision > after || store.kept_before(after).is_some());
    }
    let Ok(changes) = store.changes_after(after) else { return Ok(true) };
    let mut seen = 0;
    for change in changes {
        if change.events.iter().any(|event| selection.concerns(event)) {
            return Ok(true);
        }
        seen += 1 + change.events.len();
        if seen >= SCAN {
            return Err(change.revision);
        }
    }
    Ok(false)
}

/// Up to 1/16 longer, so that the polls of many clients do not stay in step.
fn jittered(wait: Duration) -> Duration {
    wait + wait.mul_f64(world::random::<f64>() / 16.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_is_up_to_a_sixteenth() {
        for _ in 0..1000 {
            let wait = jittered(Duration::from_secs(16));
            assert!(wait >= Duration::from_secs(16) && wait <= Duration::from_secs(17), "{wait:?}");
        }
    }
}
