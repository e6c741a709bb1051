//! The stream of changed names, for clients that display state and read it again when it changes.
//!
//! The stream reads the history at most once per interval and never reads a value. Between reads it does not wait on
//! its watch, so the number of times that it wakes does not grow with the rate of writes.

mod digest;
mod watches;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Change, HistoryError, Principal, ResourceType, Revision, Selection, SessionId, Store};
use tokio::time::Instant;

use self::digest::Digest;
use self::watches::Watches;
use crate::auth::ReadFilter;
use crate::request::read::Freshness;
use crate::stream::watch::{ResourceFilter, check_readable};
use crate::wait::wakeup::{EvictionReason, WakeReason};
use crate::{AdmissionSlot, ApiError, App, Caller};

/// The maximum number of changes taken per acquisition of the state lock, and of events examined between yields.
const BATCH: usize = 512;
/// The total size of the changes in one read from the archive.
const BATCH_BYTES: usize = 256 * 1024;
/// The longest pause after reading changes of which none concerned the client.
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// The delay before retrying a progress check that failed.
const PROGRESS_RETRY: Duration = Duration::from_secs(1);

/// What a stream of changed names reports, and how often.
pub struct ChangesRequest {
    pub filter: ResourceFilter,
    /// Include only these sessions, and what is attached to them.
    pub sessions: Option<BTreeSet<SessionId>>,
    /// Start after this revision. `None` starts at the current revision.
    pub after: Option<Revision>,
    /// The shortest time between two [`ChangesFrame::Changed`] frames.
    pub interval: Duration,
    /// The longest silence before a [`ChangesFrame::Progress`] frame.
    pub heartbeat: Duration,
    pub freshness: Freshness,
}

/// One frame of the stream. A client resumes after its revision.
#[derive(Debug)]
pub enum ChangesFrame {
    /// The first frame: the stream reports the changes after this revision.
    Synced(Revision),
    /// For each resource type that changed up to this revision, the changed names, or `None` if they are not listed.
    Changed(Revision, Vec<(&'static str, Option<Vec<String>>)>),
    Progress(Revision),
    /// The changes between these revisions are unknown. The stream continues after `to`.
    Gap {
        from: Revision,
        to: Revision,
    },
    /// The last frame from this node.
    Bye(EvictionReason, Revision),
}

/// An open stream of changed names.
pub struct ChangesStream {
    app: App,
    principal: Principal,
    request: ChangesRequest,
    /// Covers the keys that matter to the client.
    selections: Vec<Selection>,
    watches: Watches,
    stage: Stage,
    /// Every change up to this revision was reported or does not concern the client.
    after: Revision,
    /// The history has been read to its end since the watch's last notification was taken. The next notification is
    /// then the first change after `after` that matters.
    is_caught_up: bool,
    /// The history is not read before this time.
    paused_until: Instant,
    /// See [`App::tolerates_partition`].
    tolerates_partition: bool,
    _slot: AdmissionSlot,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Nothing has been sent. If `is_foreign` is set, the client's revision is one that this cluster never had.
    New {
        is_foreign: bool,
    },
    Foreign,
    Live,
    Ended,
}

impl App {
    /// Opens a stream of changed names. Also returns this node's current revision.
    ///
    /// # Errors
    /// This node cannot reach the required freshness in time, has too many streams, or lacks the history.
    pub async fn watch_changes(
        &self,
        caller: &Caller,
        request: ChangesRequest,
    ) -> Result<(Revision, ChangesStream), ApiError> {
        let slot = self.admit_stream()?;

        // A session also changes with each key that is attached to it, whatever its resource type.
        let has_sessions = request.filter.includes(ResourceType::SESSION);
        let selection = if has_sessions { Selection::All } else { request.filter.selection() };
        let relevant = match &request.sessions {
            Some(sessions) => sessions.iter().copied().map(Selection::Session).collect(),
            None => vec![selection.clone()],
        };
        let watches = Watches::new(self, &relevant);
        self.prepare_read(caller, &selection, request.freshness).await?;

        let position = request.after.unwrap_or_default().0;
        let is_foreign = self.is_beyond_cluster(caller, position, |store| store.revision().0).await?;
        let selections = if has_sessions { relevant } else { request.filter.selections() };
        if let Some(after) = request.after {
            check_readable(self, &selections, after).await?;
        }

        let revision = self.revision();
        let stream = ChangesStream {
            app: self.clone(),
            principal: caller.principal.clone(),
            selections,
            watches,
            is_caught_up: false,
            stage: Stage::New { is_foreign },
            after: request.after.unwrap_or(revision),
            paused_until: Instant::now(),
            tolerates_partition: self.tolerates_partition(request.freshness),
            request,
            _slot: slot,
        };
        Ok((revision, stream))
    }
}

impl ChangesStream {
    /// Returns the next frame, or `None` at the end. Not cancel-safe.
    pub async fn next(&mut self) -> Option<ChangesFrame> {
        match self.stage {
            Stage::New { is_foreign } => {
                self.stage = if is_foreign { Stage::Foreign } else { Stage::Live };
                Some(ChangesFrame::Synced(self.after))
            }
            Stage::Foreign => {
                self.stage = Stage::Live;
                Some(self.skip_gap())
            }
            Stage::Live => Some(self.next_live().await.unwrap_or_else(|why| {
                self.stage = Stage::Ended;
                ChangesFrame::Bye(why, self.after)
            })),
            Stage::Ended => None,
        }
    }

    async fn next_live(&mut self) -> Result<ChangesFrame, EvictionReason> {
        let mut heartbeat_due = Instant::now() + self.request.heartbeat;
        loop {
            if !self.wait_out_pause(heartbeat_due).await? {
                if !self.app.is_lagging() {
                    return Ok(ChangesFrame::Progress(self.after));
                }
                heartbeat_due = Instant::now() + PROGRESS_RETRY;
                continue;
            }

            if self.is_caught_up {
                self.skip_unchanged().await;
            }
            let before = self.after;
            let digest = match self.read_history(heartbeat_due).await {
                Ok(digest) => digest,
                Err(HistoryError::Missing) => return Err(EvictionReason::HistoryMissing),
                Err(_) => return Ok(self.skip_gap()),
            };

            if !digest.is_empty() {
                self.paused_until = Instant::now() + self.request.interval;
                return Ok(ChangesFrame::Changed(self.after, digest.into_names()));
            }
            if !self.is_caught_up {
                return Ok(ChangesFrame::Progress(self.after));
            }
            if self.after > before {
                self.paused_until = Instant::now() + self.request.interval.min(IDLE_PAUSE);
                if Instant::now() >= heartbeat_due && !self.app.is_lagging() {
                    return Ok(ChangesFrame::Progress(self.after));
                }
            }

            let woken = self.app.wait_for_wakeup(self.watches.changed(), Some(heartbeat_due)).await;
            if self.unless_evicted(woken, heartbeat_due).await?.is_some() {
                continue;
            }

            match self.skip_unchanged().await {
                Some(true) if !self.app.is_lagging() => return Ok(ChangesFrame::Progress(self.after)),
                Some(false) => {}
                // On a node that lags, a progress frame would make the stream look healthy.
                Some(true) | None => heartbeat_due = Instant::now() + PROGRESS_RETRY,
            }
        }
    }

    /// Waits until the pause between two frames is over, or until a heartbeat is due. Returns whether the pause is over.
    async fn wait_out_pause(&mut self, heartbeat_due: Instant) -> Result<bool, EvictionReason> {
        if self.paused_until <= Instant::now() {
            return Ok(true);
        }

        let end = self.paused_until.min(heartbeat_due);
        let woken = self.app.wait_for_wakeup(std::future::pending::<()>(), Some(end)).await;
        self.unless_evicted(woken, end).await?;
        Ok(end >= self.paused_until)
    }

    /// Advances as far as the watch shows that nothing has changed. Returns whether that is the current revision, or
    /// `None` if this is unknown. The stream must have caught up.
    async fn skip_unchanged(&mut self) -> Option<bool> {
        let (first, revision) = Box::pin(self.watches.take_first(&self.app)).await?;
        match first {
            Some(first) => self.skip_before(first),
            None => self.after = self.after.max(revision),
        }
        Some(first.is_none())
    }

    /// Skips the revisions before a notification. They need not be read, and may have left the tail by now.
    fn skip_before(&mut self, first: Revision) {
        self.is_caught_up = false;
        if self.watches.imprecise_up_to() <= self.after {
            self.after = self.after.max(Revision(first.0.saturating_sub(1)));
        }
    }

    /// Returns the result of a wait that was to end at `end`, or `None` if it timed out.
    async fn unless_evicted<T>(
        &mut self,
        woken: WakeReason<T>,
        end: Instant,
    ) -> Result<Option<T>, EvictionReason> {
        self.tolerates_partition &= self.app.is_cut_off();
        match woken {
            WakeReason::Changed(changed) => Ok(Some(changed)),
            WakeReason::Timeout => Ok(None),
            WakeReason::Evicted(EvictionReason::CutOff) if self.tolerates_partition => {
                tokio::time::sleep_until(end).await;
                Ok(None)
            }
            WakeReason::Evicted(why) => Err(why),
        }
    }

    /// Reads and advances past the changes up to the current revision. It stops early if a frame is due at `end`, and
    /// before changes that it cannot read.
    async fn read_history(&mut self, end: Instant) -> Result<Digest, HistoryError> {
        let mut digest = Digest::default();
        let mut after = self.after;
        let newest = self.app.revision();
        self.is_caught_up = false;

        while after < newest && (after == self.after || Instant::now() < end) {
            let changes;
            (changes, after) = match self.next_changes(after, newest).await {
                Err(HistoryError::Missing) if after > self.after => break,
                found => found?,
            };

            let permissions = self.app.node.read(|store| ReadFilter::of(store, &self.principal));
            for (count, event) in (1..).zip(changes.iter().flat_map(|change| &change.events)) {
                digest.add(event, &self.request, &permissions);
                if count % BATCH == 0 {
                    tokio::task::yield_now().await;
                }
            }
            digest.add_affected_sessions(&self.app, &self.request, &permissions).await;
        }

        self.after = after;
        self.is_caught_up = after >= newest;
        Ok(digest)
    }

    /// Returns a batch of the changes after `after`, and the revision up to which it reaches.
    async fn next_changes(
        &self,
        after: Revision,
        newest: Revision,
    ) -> Result<(Vec<Arc<Change>>, Revision), HistoryError> {
        let of_tail =
            |store: &Store| Ok(store.changes_after(after)?.take(BATCH).cloned().collect::<Vec<_>>());
        match self.app.node.read(of_tail) {
            Ok(changes) => {
                let upto = changes.last().map_or(newest, |change| change.revision);
                Ok((changes, upto))
            }
            Err(HistoryError::Archived) => {
                let run = Box::pin(self.app.node.changes_after(after, newest, &self.selections, BATCH_BYTES))
                    .await?;
                Ok((run.changes, run.scanned_to))
            }
            Err(error) => Err(error),
        }
    }

    /// Continues at the current revision, because the client has to read everything again anyway.
    fn skip_gap(&mut self) -> ChangesFrame {
        let from = std::mem::replace(&mut self.after, self.app.node.read(Store::revision));
        ChangesFrame::Gap { from, to: self.after }
    }
}
