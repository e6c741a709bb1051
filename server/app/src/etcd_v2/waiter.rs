//! Waits for v2 events on a path.
//!
//! Events from before the wait come from the recent events that the state keeps, and older ones from the store's
//! history. Events during the wait are also read from the history, starting at the change that woke the waiter, so a
//! flood of other events cannot make it miss one.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use coracle_raft::node::Watch;
use coracle_recipes::etcd_v2::{self, Event, Path, Reason, Rejection, V2WatchFilter};
use coracle_store::{HistoryError, Key, Record, Revision, Selection, Store};
use futures::FutureExt;
use tokio::time::Instant;

use super::{V2RequestError, prepare_read};
use crate::wait::wakeup::{EvictionReason, WakeReason};
use crate::{AdmissionSlot, ApiError, App, Caller, etcd};

/// The maximum number of store events scanned per acquisition of the state lock.
const SCAN_LIMIT: usize = 2048;
/// The size of the changes that one read of the archive returns, in bytes.
const ARCHIVE_BYTES: usize = 1024 * 1024;

/// The parameters of [`wait`].
#[derive(Debug)]
pub struct V2WaitRequest {
    pub path: Path,
    pub recursive: bool,
    /// The first index to report. `None` reports only future events.
    pub from: Option<u64>,
    /// Continue after the first event.
    pub is_stream: bool,
}

/// A waiting v2 client.
pub struct V2Waiter {
    app: App,
    /// The newest index when the wait started.
    pub index: u64,
    interest: V2WatchFilter,
    /// A watch on a key that is never written. It fires only when a snapshot has replaced the state, and before the
    /// other watches.
    replaced: Watch,
    watches: Vec<Watch>,
    /// Events that have not been returned yet.
    found: VecDeque<Arc<Record>>,
    /// Every event up to this revision has been returned or is in `found`.
    after: Revision,
    /// There are changes after `after` to scan.
    is_behind: bool,
    _slot: AdmissionSlot,
}

/// Starts waiting.
///
/// # Errors
/// The event with that index is no longer kept, or this node cannot serve, is shutting down or has too many waiters or streams.
pub async fn wait(app: &App, caller: &Caller, wait: V2WaitRequest) -> Result<V2Waiter, V2RequestError> {
    let V2WaitRequest { path, recursive, from, is_stream } = wait;
    if app.is_draining() {
        return Err(ApiError::from(EvictionReason::Draining).into());
    }
    etcd::check_can_wait(app).await?;
    let slot = if is_stream { app.admit_stream() } else { app.admit_waiter() }?;
    prepare_read(app, caller, false).await?;

    let mut interest = V2WatchFilter { path, recursive, from: from.unwrap_or_default() };
    let replaced = app.node.watch(Selection::Key(Key::new(etcd_v2::RESOURCE_TYPE, &[])));
    let watches = interest.selections().into_iter().map(|it| app.node.watch(it)).collect();
    let (found, index, after) = app.node.read(|store| {
        let index = etcd_v2::index(store.view());
        interest.from = from.unwrap_or(index + 1);
        (interest.past_events(store.view()), index, store.revision())
    });

    app.v2.waiters.fetch_add(1, Relaxed);
    let mut waiter = V2Waiter {
        app: app.clone(),
        index,
        interest,
        replaced,
        watches,
        found: VecDeque::new(),
        after,
        is_behind: false,
        _slot: slot,
    };

    match found {
        Ok(found) => waiter.found = found.into(),
        Err(reason) => {
            if Box::pin(waiter.start_in_history(caller.deadline)).await.is_none() {
                return Err(V2RequestError::Rejected(Rejection { reason, index }));
            }
        }
    }
    Ok(waiter)
}

/// Returns the newest revision before the v2 index reached `from`, if this node can read it.
async fn revision_before(app: &App, from: u64) -> Option<Revision> {
    let (mut low, mut high) = app.node.read(|store| {
        let is_reachable = from > store.view().epoch_start().0;
        is_reachable.then(|| (store.compact_revision().0, store.revision().0))
    })?;

    // The index of an empty store is 1, which has no event.
    let from = from.max(2);
    let mut before = None;
    while low < high {
        let middle = low.midpoint(high);
        match app.node.read_at(Revision(middle), etcd_v2::index).await {
            Ok(index) if index >= from => high = middle,
            Ok(_) => {
                before = Some(Revision(middle));
                low = middle + 1;
            }
            Err(_) => low = middle + 1,
        }
    }
    before
}

impl V2Waiter {
    /// Returns the next event. `None` means that the node cannot serve or is shutting down, or that the next event
    /// is no longer kept. A new request gets an error that says which.
    pub async fn next(&mut self) -> Option<Event> {
        let app = self.app.clone();
        loop {
            if let Some(record) = self.found.pop_front() {
                let event = Event::of(&record);
                self.interest.from = event.index + 1;
                return Some(event);
            }

            if self.is_behind {
                tokio::task::yield_now().await;
            } else {
                let changed = poll_fn(|context| self.poll_first(context));
                let first = match app.wait_for_wakeup(changed, None).await {
                    WakeReason::Changed(first) => first,
                    WakeReason::Evicted(why) if etcd::ends_wait(&app, why) => return None,
                    WakeReason::Evicted(_) | WakeReason::Timeout => continue,
                };
                if self.replaced.changed().now_or_never().is_none() {
                    self.after = self.after.max(Revision(first.0 - 1));
                }
            }

            self.is_behind = true;
            if self.scan().await.is_err() {
                app.node.read(|store| self.read_kept_events(store)).ok()?;
            }
        }
    }

    /// Reads the history up to the first event of a wait whose index is older than the events that the state keeps.
    ///
    /// Returns `None` if this node cannot do that by the deadline. The client then gets etcd's error for a cleared
    /// index, and reloads its keys. This runs before the response starts, because a client retries an empty response
    /// with the same index, and would never get past a gap.
    async fn start_in_history(&mut self, deadline: Instant) -> Option<()> {
        self.after = revision_before(&self.app, self.interest.from).await?;
        self.is_behind = true;
        while self.is_behind && self.found.is_empty() {
            if Instant::now() >= deadline {
                return None;
            }
            self.scan().await.ok()?;
            tokio::task::yield_now().await;
        }
        Some(())
    }

    /// Reads the next changes after `after`.
    async fn scan(&mut self) -> Result<(), HistoryError> {
        match self.app.clone().node.read(|store| self.scan_memory(store)) {
            Err(HistoryError::Archived) => Box::pin(self.scan_archive()).await,
            scanned => scanned,
        }
    }

    /// The earliest revision that one of the watches reports.
    fn poll_first(&self, context: &mut Context<'_>) -> Poll<Revision> {
        let mut first = || {
            let polled = |watch: &Watch| match watch.poll_changed(context) {
                Poll::Ready(revision) => Some(revision),
                Poll::Pending => None,
            };
            self.watches.iter().filter_map(polled).min()
        };
        let Some(polled) = first() else { return Poll::Pending };
        // A watch that was polled earlier may have received an older change since.
        Poll::Ready(first().map_or(polled, |other| other.min(polled)))
    }

    fn scan_memory(&mut self, store: &Store) -> Result<(), HistoryError> {
        let mut seen = 0;
        for change in store.changes_after(self.after)? {
            self.found.extend(self.interest.events_in(change));
            self.after = change.revision;
            seen += change.events.len();
            if seen >= SCAN_LIMIT {
                break;
            }
        }
        self.is_behind = self.after < store.revision();
        Ok(())
    }

    async fn scan_archive(&mut self) -> Result<(), HistoryError> {
        let upto = self.app.node.read(Store::revision);
        let all = [Selection::Prefix(vec![etcd_v2::RESOURCE_TYPE.0])];
        let run = self.app.node.changes_after(self.after, upto, &all, ARCHIVE_BYTES).await?;
        for change in &run.changes {
            self.found.extend(self.interest.events_in(change));
        }
        // The watches report any change after `upto`.
        self.after = run.scanned_to;
        self.is_behind = run.scanned_to < upto;
        Ok(())
    }

    /// Continues from the recent events that the state keeps, when the history cannot be read.
    fn read_kept_events(&mut self, store: &Store) -> Result<(), Reason> {
        self.found = self.interest.past_events(store.view())?.into();
        self.after = store.revision();
        self.is_behind = false;
        Ok(())
    }
}

impl Drop for V2Waiter {
    fn drop(&mut self) {
        self.app.v2.waiters.fetch_sub(1, Relaxed);
    }
}
