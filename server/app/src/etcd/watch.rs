//! Multiplexes many etcd watches on one stream. Each watch is a position in the history, and the stream reads only for
//! the watches that were woken.
//!
//! Progress is reported in rounds. A round fixes a revision that is at least as new as everything sent so far, advances
//! each watch to exactly that revision, and then reports it. So a progress notification never precedes the events that
//! it covers, and never follows newer ones.
//!
//! A round holds back newer events, so it does not wait for a watch that is catching up from the archive. A periodic
//! round skips that watch. A round for all watches starts again when the watch has caught up.

mod load;
mod watcher;

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Wake, Waker};
use std::time::Duration;

use coracle_store::etcd::EtcdKeyRange;
use coracle_store::{Event, InjectedBug, Revision, Selection};
use futures::task::AtomicWaker;
use tokio::time::Instant;

use super::prepare_read;
use crate::wait::wakeup::{EvictionReason, WakeReason};
use crate::{AdmissionSlot, ApiError, App, Caller};
use load::Loader;
use watcher::{Watcher, WatcherRead};

/// How soon progress notifications are tried again while the node lags.
const PROGRESS_RETRY: Duration = Duration::from_millis(250);

/// The parameters of one watch.
#[derive(Debug, Clone)]
pub struct WatcherOptions {
    pub selection: Selection,
    /// The first revision to report. `None` starts with the next revision.
    pub from: Option<Revision>,
    pub puts: bool,
    pub deletes: bool,
    /// Send progress notifications while there are no events.
    pub progress: bool,
    /// The maximum size of the changes in one response, in bytes. A larger change is sent alone.
    pub max_batch_bytes: usize,
}

impl WatcherOptions {
    /// Watches all future events on these keys.
    #[must_use]
    pub fn all_of(keys: &EtcdKeyRange) -> Self {
        Self {
            selection: keys.selection(),
            from: None,
            puts: true,
            deletes: true,
            progress: false,
            max_batch_bytes: 1 << 20,
        }
    }
}

/// One response on a watch stream.
#[derive(Debug)]
pub enum EtcdWatchUpdate {
    /// The events of whole revisions, in order. The watch has no other event up to `revision`.
    Events { id: i64, events: Vec<(Revision, Event)>, revision: Revision },
    /// The watch has ended because its next revision is compacted. A new watch can start at `oldest`.
    Compacted { id: i64, oldest: Revision },
    /// One watch, or every watch if `id` is `None`, has been sent all events up to this revision.
    Progress { id: Option<i64>, revision: Revision },
}

/// The watches of one stream.
pub struct WatchSet {
    app: App,
    watchers: BTreeMap<i64, Watcher>,
    woken: Arc<WokenWatches>,
    /// The watches to read for, in order.
    due: VecDeque<i64>,
    loader: Loader,
    round: Option<ProgressRound>,
    /// Watches that have reached the revision of the round, and are due again when it ends.
    parked: Vec<i64>,
    /// The watch that last made a round for all watches give up.
    laggard: Option<i64>,
    /// The client has requested the progress of all watches, and that round has not started.
    is_progress_requested: bool,
    /// The interval of periodic progress notifications, and when the next is due.
    progress_timer: Option<(Duration, Instant)>,
    _slot: AdmissionSlot,
}

struct ProgressRound {
    revision: Revision,
    left: Vec<i64>,
    is_for_all: bool,
    /// The last watch of `left` is reading the archive.
    is_waiting: bool,
}

/// Where a watch stands after one read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// It has nothing left up to the revision that was asked for.
    Reached,
    Behind,
    /// It is woken when its background read ends.
    Loading,
}

/// The IDs of the watches that were woken, and the waker of their stream's task.
#[derive(Default)]
struct WokenWatches {
    ids: Mutex<Vec<i64>>,
    task: AtomicWaker,
}

struct WatchWaker(Arc<WokenWatches>, i64);

impl Wake for WatchWaker {
    fn wake(self: Arc<Self>) {
        self.0.ids.lock().unwrap_or_else(PoisonError::into_inner).push(self.1);
        self.0.task.wake();
    }
}

impl WatchSet {
    /// Opens a stream without watches. `beat` is the interval of progress notifications.
    ///
    /// # Errors
    /// The node has too many streams.
    pub fn open(app: &App, progress_interval: Option<Duration>) -> Result<Self, ApiError> {
        Ok(Self {
            app: app.clone(),
            watchers: BTreeMap::new(),
            woken: Arc::default(),
            due: VecDeque::new(),
            loader: Loader::new(),
            round: None,
            parked: Vec::new(),
            laggard: None,
            is_progress_requested: false,
            progress_timer: progress_interval
                .map(|progress_interval| (progress_interval, Instant::now() + progress_interval)),
            _slot: app.admit_stream()?,
        })
    }

    #[must_use]
    pub fn has(&self, id: i64) -> bool {
        self.watchers.contains_key(&id)
    }

    /// Adds a watch. Returns this node's revision.
    ///
    /// # Errors
    /// The node cannot serve, has too many watches, or has not applied a revision that it already returned.
    pub async fn add(
        &mut self,
        caller: &Caller,
        id: i64,
        request: WatcherOptions,
    ) -> Result<Revision, ApiError> {
        super::check_can_wait(&self.app).await?;
        prepare_read(&self.app, caller, &request.selection, true).await?;
        let waker = Waker::from(Arc::new(WatchWaker(self.woken.clone(), id)));
        let (watcher, revision) = Watcher::new(&self.app, request, waker)?;
        self.watchers.insert(id, watcher);
        self.due.push_back(id);
        // Clients would apply the progress of all watches to the new one too, so restart that round.
        self.is_progress_requested |= self.round.take().is_some_and(|round| round.is_for_all);
        Ok(revision)
    }

    /// Removes a watch. Returns false if it does not exist.
    pub fn remove(&mut self, id: i64) -> bool {
        self.round.iter_mut().for_each(|round| round.is_waiting = false);
        self.watchers.remove(&id).is_some()
    }

    /// Requests a progress notification for all watches. None is sent if there is no watch, or if one starts in the
    /// future.
    pub fn request_progress(&mut self) {
        self.is_progress_requested = true;
    }

    /// Returns the next response. Cancel-safe: dropping the future loses nothing.
    ///
    /// # Errors
    /// The client should move to another node, because this one is shutting down, has lost its leader or cannot read
    /// its archive now.
    pub async fn next(&mut self) -> Result<EtcdWatchUpdate, ApiError> {
        loop {
            tokio::task::consume_budget().await;
            if self.app.is_draining() {
                return Err(EvictionReason::Draining.into());
            }

            // A progress notification would make the stream look healthy.
            let postpones_progress = self.app.is_lagging() || !self.app.can_serve();
            if self.round.is_none() {
                self.due.extend(self.parked.drain(..));
                let is_for_all =
                    self.is_progress_requested && !self.laggard.is_some_and(|id| self.is_lagging(id));
                let is_due = is_for_all || self.progress_timer.is_some_and(|(_, at)| at <= Instant::now());
                if is_due && !postpones_progress {
                    self.begin_round(is_for_all).await?;
                }
            }

            self.due.extend(self.woken.ids.lock().unwrap_or_else(PoisonError::into_inner).drain(..));
            let notification = if self.round.as_ref().is_some_and(|round| !round.is_waiting) {
                self.advance_round()?
            } else if let Some(id) = self.due.pop_front() {
                let upto = self.round.as_mut().map(|round| {
                    round.is_waiting = round.left.last() != Some(&id);
                    round.revision
                });
                self.read_watch(id, upto)?.0
            } else {
                self.wait_for_wakeup(postpones_progress).await.map(|()| None)?
            };
            if let Some(notification) = notification {
                return Ok(notification);
            }
        }
    }

    async fn wait_for_wakeup(&self, postpones_progress: bool) -> Result<(), ApiError> {
        let rung = poll_fn(|context| {
            self.woken.task.register(context.waker());
            let is_quiet = self.woken.ids.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
            if is_quiet { Poll::Pending } else { Poll::Ready(()) }
        });
        let timer = self.progress_timer.filter(|_| self.round.is_none()).map(|(_, at)| at);
        let until = if postpones_progress { Some(Instant::now() + PROGRESS_RETRY) } else { timer };
        match self.app.wait_for_wakeup(rung, until).await {
            WakeReason::Evicted(why) if !super::ends_wait(&self.app, why) => Ok(()),
            WakeReason::Evicted(why) => Err(why.into()),
            WakeReason::Changed(()) | WakeReason::Timeout => Ok(()),
        }
    }

    fn is_lagging(&self, id: i64) -> bool {
        self.watchers.get(&id).is_some_and(Watcher::is_lagging)
    }

    async fn begin_round(&mut self, is_for_all: bool) -> Result<(), ApiError> {
        let revision = self.app.revision().max(super::revision(&self.app));
        if !self.watchers.is_empty() {
            self.app.catch_up(revision).await?;
        }

        let left = if is_for_all {
            self.is_progress_requested = false;
            let have_begun = self.watchers.values().all(|watcher| watcher.has_begun(revision));
            self.watchers.keys().copied().filter(|_| have_begun).collect()
        } else {
            self.progress_timer = self
                .progress_timer
                .map(|(progress_interval, _)| (progress_interval, Instant::now() + progress_interval));
            let quiet =
                self.watchers.iter_mut().filter_map(|(id, it)| it.wants_progress(revision).then_some(*id));
            quiet.collect()
        };
        self.round = Some(ProgressRound { revision, left, is_for_all, is_waiting: false })
            .filter(|round| !round.left.is_empty());
        Ok(())
    }

    fn advance_round(&mut self) -> Result<Option<EtcdWatchUpdate>, ApiError> {
        let Some(mut round) = self.round.take() else { return Ok(None) };
        let ProgressRound { revision, is_for_all, .. } = round;
        let Some(&id) = round.left.last().filter(|_| !InjectedBug::ProgressBeforeEvents.is_on()) else {
            return Ok((is_for_all && !self.watchers.is_empty())
                .then_some(EtcdWatchUpdate::Progress { id: None, revision }));
        };

        let (mut notification, position) = self.read_watch(id, Some(revision))?;
        match position {
            Position::Reached if notification.is_none() => {
                round.left.pop();
                notification = (!is_for_all && self.has(id))
                    .then_some(EtcdWatchUpdate::Progress { id: Some(id), revision });
            }
            Position::Reached | Position::Behind => {}
            Position::Loading if !is_for_all => {
                round.left.pop();
            }
            Position::Loading if self.is_lagging(id) => {
                self.is_progress_requested = true;
                self.laggard = Some(id);
                return Ok(None);
            }
            Position::Loading => round.is_waiting = true,
        }

        self.round = Some(round);
        Ok(notification)
    }

    /// Reads once for one watch, at most up to `upto`.
    fn read_watch(
        &mut self,
        id: i64,
        upto: Option<Revision>,
    ) -> Result<(Option<EtcdWatchUpdate>, Position), ApiError> {
        let Some(watcher) = self.watchers.get_mut(&id) else { return Ok((None, Position::Reached)) };
        Ok(match watcher.read_next(&self.app, &self.loader, upto)? {
            WatcherRead::Idle => (None, Position::Reached),
            WatcherRead::Loading => (None, Position::Loading),
            WatcherRead::Events(events, revision) => {
                let position = if upto.is_some_and(|upto| revision >= upto) {
                    self.parked.push(id);
                    Position::Reached
                } else {
                    self.due.push_back(id);
                    Position::Behind
                };
                ((!events.is_empty()).then_some(EtcdWatchUpdate::Events { id, events, revision }), position)
            }
            WatcherRead::Compacted(oldest) => {
                self.watchers.remove(&id);
                self.app.etcd.compacted_watches.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                (Some(EtcdWatchUpdate::Compacted { id, oldest }), Position::Reached)
            }
        })
    }
}
