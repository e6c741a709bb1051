//! The stream of changed names, for clients that display state and read it again when it changes.
//!
//! The stream reads the history at most once per interval and never reads a value. Between reads it does not wait on
//! its watch, so the number of times that it wakes does not grow with the rate of writes.

mod digest;

use std::time::Duration;

use coracle_raft::node::Watch;
use coracle_store::{Principal, ResourceType, Revision, Selection, Store};
use tokio::time::Instant;

use self::digest::Digest;
use crate::auth::ReadFilter;
use crate::request::read::{Freshness, unchanged_up_to};
use crate::stream::watch::ResourceFilter;
use crate::wait::wakeup::{EvictionReason, WakeReason};
use crate::{AdmissionSlot, ApiError, App, Caller};

/// The maximum number of changes taken per acquisition of the state lock, and of events examined between yields.
const BATCH: usize = 512;
/// The longest pause after reading changes of which none concerned the client.
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// The delay before retrying a progress check that failed.
const PROGRESS_RETRY: Duration = Duration::from_secs(1);

/// What a stream of changed names reports, and how often.
pub struct ChangesRequest {
    pub filter: ResourceFilter,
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
    watch: Watch,
    stage: Stage,
    /// Every change up to this revision was reported or does not concern the client.
    after: Revision,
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
    /// This node cannot reach the required freshness in time, or has too many streams.
    pub async fn watch_changes(
        &self,
        caller: &Caller,
        request: ChangesRequest,
    ) -> Result<(Revision, ChangesStream), ApiError> {
        let slot = self.admit_stream()?;
        // A session also changes with each key that is attached to it, whatever its resource type.
        let has_sessions = request.filter.includes(ResourceType::SESSION);
        let selection = if has_sessions { Selection::All } else { request.filter.selection() };
        let watch = self.node.watch(selection.clone());
        self.prepare_read(caller, &selection, request.freshness).await?;
        let position = request.after.unwrap_or_default().0;
        let is_foreign = self.is_beyond_cluster(caller, position, |store| store.revision().0).await?;
        let revision = self.revision();
        let stream = ChangesStream {
            app: self.clone(),
            principal: caller.principal.clone(),
            watch,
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
            if self.paused_until > Instant::now() {
                let end = self.paused_until.min(heartbeat_due);
                let woken = self.app.wait_for_wakeup(std::future::pending::<()>(), Some(end)).await;
                self.unless_evicted(woken, end).await?;
                if end < self.paused_until {
                    return Ok(ChangesFrame::Progress(self.after));
                }
            }
            let before = self.after;
            let Some(digest) = self.read_history().await else { return Ok(self.skip_gap()) };
            if !digest.is_empty() {
                self.paused_until = Instant::now() + self.request.interval;
                return Ok(ChangesFrame::Changed(self.after, digest.into_names()));
            }
            if self.after > before {
                self.paused_until = Instant::now() + self.request.interval.min(IDLE_PAUSE);
                if Instant::now() >= heartbeat_due {
                    return Ok(ChangesFrame::Progress(self.after));
                }
            }
            let woken = self.app.wait_for_wakeup(self.watch.changed(), Some(heartbeat_due)).await;
            if let Some(first) = self.unless_evicted(woken, heartbeat_due).await? {
                // The revisions before the first that matters need not be read, and may be compacted by now.
                if self.watch.imprecise_up_to() <= self.after {
                    self.after = self.after.max(Revision(first.0.saturating_sub(1)));
                }
                continue;
            }
            match Box::pin(unchanged_up_to(&self.app.node, &mut self.watch, self.app.deadline())).await {
                Ok((true, revision)) => {
                    self.after = self.after.max(revision);
                    return Ok(ChangesFrame::Progress(self.after));
                }
                Ok((false, _)) => {}
                Err(_) => heartbeat_due = Instant::now() + PROGRESS_RETRY,
            }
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

    /// Reads and advances past the changes up to the current revision. Returns `None` if some are no longer retained.
    async fn read_history(&mut self) -> Option<Digest> {
        let (mut digest, mut after) = (Digest::default(), self.after);
        let newest = self.app.revision();
        while after < newest {
            let (changes, permissions) = self.app.node.read(|store| {
                let changes: Vec<_> = store.changes_after(after).ok()?.take(BATCH).cloned().collect();
                Some((changes, ReadFilter::of(store, &self.principal)))
            })?;
            after = changes.last()?.revision;
            for (count, event) in (1..).zip(changes.iter().flat_map(|change| &change.events)) {
                digest.add(event, &self.request.filter, &permissions);
                if count % BATCH == 0 {
                    tokio::task::yield_now().await;
                }
            }
            digest.add_affected_sessions(&self.app, &self.request.filter, &permissions).await;
        }
        self.after = after;
        Some(digest)
    }

    /// Continues at the current revision, because the client has to read everything again anyway.
    fn skip_gap(&mut self) -> ChangesFrame {
        let from = std::mem::replace(&mut self.after, self.app.node.read(Store::revision));
        ChangesFrame::Gap { from, to: self.after }
    }
}
