//! Prepares reads: brings this node to the freshness that a request requires, and implements long polls. The data
//! itself is read by [`crate::request::objects`] or by the resource's module.

use std::future::Future;
use std::time::Duration;

use coracle_api::{ErrorCode, Span};
use coracle_raft::node::{Node, ReadBudget, Unavailable, Watch};
use coracle_raft::runtime;
use coracle_store::{HistoryError, Revision, Selection, Store};
use futures::FutureExt;
use tokio::time::Instant;

use crate::auth::UsageKind;
use crate::wait::deferred::Deferred;
use crate::wait::wakeup::{EvictionReason, WakeReason};
use crate::{AdmissionSlot, ApiError, App, Caller};

/// The maximum number of changes and events scanned per acquisition of the state lock.
const SCAN_LIMIT: usize = 2048;
/// A long poll that is more than this many revisions behind makes at most [`ARCHIVE_READS`] reads from the archive.
const FAR_BEHIND: u64 = 100_000;
const ARCHIVE_READS: usize = 64;
/// How far beyond the cluster's revision a client may deliberately wait.
pub(crate) const MAX_REVISIONS_AHEAD: u64 = 1000;

/// How fresh the state has to be for a read.
#[derive(Debug, Clone, Copy, Default)]
pub struct Freshness {
    /// Read this node's state as it is, unless it is older than `max_stale`. If false, the read is linearizable.
    pub stale: bool,
    pub max_stale: Option<Span>,
    /// This node must have at least this revision.
    pub min_revision: Option<Revision>,
}

/// A long poll: respond when something has changed after the revision `after`, or when `wait` has passed.
#[derive(Debug, Clone, Copy)]
pub struct LongPoll {
    pub wait: Span,
    pub after: Option<Revision>,
}

impl App {
    /// Waits until this node has applied every write that was acknowledged before the call.
    ///
    /// # Errors
    /// The leader cannot be reached in time.
    pub(crate) async fn read_barrier(&self, deadline: Instant) -> Result<(), ApiError> {
        let behind = |unavailable| match unavailable {
            // A read proposes nothing, so it must not report a committed write.
            Unavailable::Behind => Unavailable::NoLeader,
            other => other,
        };
        Ok(self.node.read_barrier(deadline).await.map_err(behind)?)
    }

    /// Waits until this node has applied a revision, which the cluster may never reach.
    ///
    /// # Errors
    /// `not_ready` at the deadline.
    pub(crate) async fn wait_for_revision(
        &self,
        revision: Revision,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        if self.node.wait_revision(revision, deadline).await.is_ok() {
            return Ok(());
        }
        let newest = self.revision();
        let detail = format!(
            "this node did not reach the requested revision in time; retry, or use another node min_revision={revision} newest={newest}"
        );
        let error = ApiError::new(ErrorCode::NotReady, detail);
        Err(error.with("min_revision", revision).with("newest", newest).at_revision(newest))
    }

    /// The entry point for reads: waits until this node's state is as fresh as the request requires.
    ///
    /// # Errors
    /// This node cannot reach the required freshness in time.
    pub async fn prepare_read(
        &self,
        caller: &Caller,
        what: &Selection,
        freshness: Freshness,
    ) -> Result<(), ApiError> {
        let Caller { principal, deadline, .. } = caller;
        tracing::trace!(who = ?principal, ?what, "reads");
        let deadline = *deadline;
        if let Some(revision) = freshness.min_revision {
            self.wait_for_revision(revision, deadline).await?;
        }

        let too_old = |max: Span| self.node.staleness() > max.as_duration();
        if !freshness.stale {
            self.read_barrier(deadline).await?;
        } else if freshness.max_stale.is_some_and(too_old) {
            self.read_barrier(deadline).await?;
            self.node.mark_fresh(caller.received);
        } else {
            self.require_served_level(deadline).await?;
        }
        Ok(())
    }

    /// Whether a client's position is beyond the `newest` of the whole cluster, not only of this node. If so, the
    /// position comes from a different history, because the cluster was recreated.
    ///
    /// # Errors
    /// The leader cannot be reached in time.
    pub(crate) async fn is_beyond_cluster(
        &self,
        caller: &Caller,
        position: u64,
        newest: impl Fn(&Store) -> u64,
    ) -> Result<bool, ApiError> {
        if position <= self.node.read(&newest) {
            return Ok(false);
        }
        Box::pin(self.read_barrier(caller.deadline)).await?;
        Ok(position > self.node.read(&newest))
    }

    /// Whether a wait or stream continues although this node is cut off: it started while the node was cut off, and
    /// accepts state of any age.
    pub(crate) fn tolerates_partition(&self, freshness: Freshness) -> bool {
        freshness.stale && freshness.max_stale.is_none() && self.is_cut_off()
    }

    /// Starts a long poll. Returns `None` if something has already changed.
    ///
    /// # Errors
    /// This node cannot reach the required freshness in time, or has too many waiters.
    pub async fn start_long_poll(
        &self,
        caller: &Caller,
        poll: LongPoll,
        selection: Selection,
        freshness: Freshness,
    ) -> Result<Option<PendingLongPoll>, ApiError> {
        let watch = self.node.watch(selection.clone());
        self.prepare_read(caller, &selection, freshness).await?;
        let after = poll.after.unwrap_or_else(|| self.revision());

        if self.is_beyond_cluster(caller, after.0, |store| store.revision().0 + MAX_REVISIONS_AHEAD).await?
            || has_changed_since(&self.node, &selection, after).await
        {
            return Ok(None);
        }

        let is_of_session = matches!(selection, Selection::Session(_));
        let slot = if is_of_session { self.admit_session_poll() } else { self.admit_waiter() }?;
        let end = Instant::now() + jittered(poll.wait.as_duration());
        Ok(Some(PendingLongPoll {
            app: self.clone(),
            watch,
            selection,
            after,
            end,
            tolerates_partition: self.tolerates_partition(freshness),
            slot,
        }))
    }

    /// Evaluates `look` now and after each change in the selection, until it returns `Some`. The result is `None` if
    /// that has not happened by `end`.
    pub async fn wait_until<T: Send + 'static>(
        &self,
        selection: Selection,
        end: Instant,
        read_fn: impl Fn(&Store) -> Option<T> + Send + 'static,
    ) -> Deferred<(Option<T>, Revision)> {
        let node = self.node.clone();
        let read_fn = move || std::future::ready(node.read(|store| (read_fn(store), store.revision())));
        self.wait_until_async(selection, end, read_fn).await
    }

    /// Like [`App::wait_until`], for an asynchronous check that also returns the revision that it read.
    pub async fn wait_until_async<T: Send + 'static, F: Future<Output = (Option<T>, Revision)> + Send>(
        &self,
        selection: Selection,
        end: Instant,
        look: impl Fn() -> F + Send + 'static,
    ) -> Deferred<(Option<T>, Revision)> {
        let watch = self.node.watch(selection);
        let found = look().await;
        if found.0.is_some() || Instant::now() >= end {
            return Deferred::Ready(found);
        }
        let app = self.clone();
        Deferred::Pending(Box::pin(async move { app.wait_on_watch(watch, end, found.1, look).await }))
    }

    /// Evaluates `look` after each change that `watch` reports, until it returns `Some` or until `end`. `revision` is
    /// that of the last unsuccessful check, and `look` returns the revision that it read.
    ///
    /// # Errors
    /// This node is shutting down, is cut off, or has too many waiters.
    pub async fn wait_on_watch<T, F: Future<Output = (Option<T>, Revision)>>(
        &self,
        mut watch: Watch,
        end: Instant,
        revision: Revision,
        look: impl Fn() -> F,
    ) -> Result<(Option<T>, Revision), ApiError> {
        let _place = self.admit_waiter()?;
        let mut found = (None, revision);
        while found.0.is_none() {
            match self.wait_for_wakeup(watch.changed(), Some(end)).await {
                WakeReason::Changed(_) => found = look().await,
                WakeReason::Timeout => break,
                WakeReason::Evicted(why) => return Err(why.into()),
            }
        }
        Ok(found)
    }
}

/// A long poll for which nothing has changed yet.
pub struct PendingLongPoll {
    app: App,
    watch: Watch,
    selection: Selection,
    after: Revision,
    end: Instant,
    /// See [`App::tolerates_partition`].
    tolerates_partition: bool,
    slot: AdmissionSlot,
}

impl PendingLongPoll {
    /// The role limit that this poll counts against.
    #[must_use]
    pub fn usage_kind(&self) -> UsageKind {
        if matches!(self.selection, Selection::Session(_)) { UsageKind::SessionPoll } else { UsageKind::Wait }
    }

    /// Waits for a change or the timeout. Returns true if something has changed, and false if nothing changed up to and
    /// including the returned revision.
    ///
    /// # Errors
    /// This node is shutting down or is cut off.
    pub async fn wait(self) -> Result<(bool, Revision), ApiError> {
        let Self { app, mut watch, selection, after, end, tolerates_partition: survives_partition, slot } =
            self;

        let changed = loop {
            match app.wait_for_wakeup(watch.changed(), Some(end)).await {
                WakeReason::Changed(revision) if revision > after => break true,
                // This change predates the wait. But a watch reports only its first change, and there may be a newer
                // one.
                WakeReason::Changed(_) => {
                    // The end of a lease is not recorded in the history.
                    let has_ended = |id| app.node.read(|store| store.lease_end_cause(id).is_some());
                    if matches!(selection, Selection::Session(id) if has_ended(id))
                        || Box::pin(has_changed_since(&app.node, &selection, after)).await
                    {
                        break true;
                    }
                }
                WakeReason::Timeout => break false,
                WakeReason::Evicted(EvictionReason::CutOff) if survives_partition => {}
                WakeReason::Evicted(why) => return Err(why.into()),
            }
        };
        drop(slot);

        if changed {
            return Ok((true, app.revision()));
        }

        let (quiet, revision) = Box::pin(unchanged_up_to(&app.node, &mut watch, app.deadline())).await?;
        // If the cluster never reached the client's revision, the client's data differs from this state.
        let never_came = after > revision
            && Box::pin(app.read_barrier(app.deadline())).await.is_ok()
            && after > app.revision();
        Ok((!quiet || never_came, revision))
    }
}

/// Returns a revision that this node has applied, and whether the watch has no change up to it.
///
/// # Errors
/// The revision is not announced in time.
pub async fn unchanged_up_to(
    node: &Node,
    watch: &mut Watch,
    deadline: Instant,
) -> Result<(bool, Revision), ApiError> {
    let (first, revision) = first_change(node, watch, deadline).await?;
    Ok((first.is_none(), revision))
}

/// Takes the watch's pending notification without waiting for one. Also returns a revision that this node has applied.
/// If there is no notification, the watch has no change up to that revision.
///
/// # Errors
/// The revision is not announced in time.
pub(crate) async fn first_change(
    node: &Node,
    watch: &mut Watch,
    deadline: Instant,
) -> Result<(Option<Revision>, Revision), ApiError> {
    let revision = node.read(Store::revision);
    // Watchers are notified before a revision is announced, so no notification up to it is pending after this.
    node.wait_revision(revision, deadline).await?;
    Ok((watch.changed().now_or_never(), revision))
}

/// Whether the selection may have changed after a revision. History that is compacted, missing on this node or too long
/// to search counts as changed: the client then gets the current state, and continues from its revision.
pub(crate) async fn has_changed_since(node: &Node, selection: &Selection, after: Revision) -> bool {
    ReadBudget::DETAIL.scope(Box::pin(search_for_change(node, selection, after))).await
}

async fn search_for_change(node: &Node, selection: &Selection, mut after: Revision) -> bool {
    // The caller's watch reports later changes.
    let upto = node.read(Store::revision);
    let mut reads_left = if upto.0.saturating_sub(after.0) > FAR_BEHIND { ARCHIVE_READS } else { usize::MAX };
    while after < upto {
        match node.read(|store| scan_for_change(store, selection, after)) {
            ChangeScan::Done { has_changed } => return has_changed,
            ChangeScan::UnchangedUpTo(revision) => after = revision,
            ChangeScan::Archived if reads_left == 0 => return true,
            ChangeScan::Archived => {
                match Box::pin(node.changes_after(after, upto, std::slice::from_ref(selection), 1)).await {
                    Ok(run) if run.changes.is_empty() => {
                        after = run.scanned_to;
                        reads_left -= 1;
                    }
                    _ => return true,
                }
            }
        }
        tokio::task::yield_now().await;
    }
    false
}

/// The result of [`scan_for_change`].
enum ChangeScan {
    Done { has_changed: bool },
    UnchangedUpTo(Revision),
    Archived,
}

/// One bounded step of [`has_changed_since`] in memory, so that other tasks wait for a few hundred events at most.
fn scan_for_change(store: &Store, selection: &Selection, after: Revision) -> ChangeScan {
    if let Selection::Key(key) = selection
        && let Some(record) = store.get(key)
    {
        return ChangeScan::Done {
            has_changed: record.mod_revision > after || store.kept_before(after).is_some(),
        };
    }

    let changes = match store.changes_after(after) {
        Ok(changes) => changes,
        Err(HistoryError::Archived) => return ChangeScan::Archived,
        Err(_) => return ChangeScan::Done { has_changed: true },
    };

    let mut seen = 0;
    for change in changes {
        if change.events.iter().any(|event| selection.matches(event)) {
            return ChangeScan::Done { has_changed: true };
        }
        seen += 1 + change.events.len();
        if seen >= SCAN_LIMIT {
            return ChangeScan::UnchangedUpTo(change.revision);
        }
    }
    ChangeScan::Done { has_changed: false }
}

/// Lengthens a wait by up to 1/16 at random, so that the polls of many clients do not stay synchronized.
fn jittered(wait: Duration) -> Duration {
    wait + wait.mul_f64(runtime::random::<f64>() / 16.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_is_up_to_a_sixteenth() {
        for _ in 0..1000 {
            let wait = jittered(Duration::from_secs(16));
            assert!(wait >= Duration::from_secs(16), "{wait:?}");
            assert!(wait <= Duration::from_secs(17), "{wait:?}");
        }
    }
}
