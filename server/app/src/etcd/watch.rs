//! Multiplexes many etcd watches on one stream. Each watch is a position in the history, and the stream reads only for
//! the watches that were woken.
//!
//! Progress is reported in rounds. A round fixes a revision that is at least as new as everything sent so far, advances
//! each watch to exactly that revision, and then reports it. So a progress notification never precedes the events that
//! it covers, and never follows newer ones.

mod watcher;

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Wake, Waker};
use std::time::Duration;

use coracle_store::etcd::Keys;
use coracle_store::{Event, Flaw, Revision, Selection};
use futures::task::AtomicWaker;
use tokio::time::Instant;

use super::settle;
use crate::rest::{Leave, Woken};
use crate::{Admitted, App, Caller, Fault};
use watcher::{Looked, Watcher};

/// The parameters of one watch.
#[derive(Debug, Clone)]
pub struct Wanted {
    pub selection: Selection,
    /// The first revision to report. `None` starts with the next revision.
    pub from: Option<Revision>,
    pub puts: bool,
    pub deletes: bool,
    /// Send progress notifications while there are no events.
    pub progress: bool,
    /// The maximum size of the changes in one response, in bytes. A larger change is sent alone.
    pub together: usize,
}

impl Wanted {
    /// Watches all future events on these keys.
    #[must_use]
    pub fn all_of(keys: &Keys) -> Self {
        Self {
            selection: keys.selection(),
            from: None,
            puts: true,
            deletes: true,
            progress: false,
            together: 1 << 20,
        }
    }
}

/// One response on a watch stream.
#[derive(Debug)]
pub enum Told {
    /// The events of whole revisions, in order. The watch has no other event up to `revision`.
    Events { id: i64, events: Vec<(Revision, Event)>, revision: Revision },
    /// The watch has ended because its next revision is compacted. A new watch can start at `oldest`.
    Compacted { id: i64, oldest: Revision },
    /// One watch, or every watch if `id` is `None`, has been sent all events up to this revision.
    Progress { id: Option<i64>, revision: Revision },
}

/// The watches of one stream.
pub struct Watches {
    app: App,
    watchers: BTreeMap<i64, Watcher>,
    woken: Arc<Bell>,
    /// The watches to read for, in order.
    due: VecDeque<i64>,
    round: Option<Round>,
    /// The client has requested the progress of all watches, and that round has not started.
    is_asked: bool,
    /// The interval of periodic progress notifications, and when the next is due.
    beat: Option<(Duration, Instant)>,
    leaves_when_cut_off: bool,
    _place: Admitted,
}

struct Round {
    revision: Revision,
    left: Vec<i64>,
    is_for_all: bool,
}

/// The IDs of the watches that were woken, and the waker of their stream's task.
#[derive(Default)]
struct Bell {
    ids: Mutex<Vec<i64>>,
    task: AtomicWaker,
}

struct Ring(Arc<Bell>, i64);

impl Wake for Ring {
    fn wake(self: Arc<Self>) {
        self.0.ids.lock().unwrap_or_else(PoisonError::into_inner).push(self.1);
        self.0.task.wake();
    }
}

impl Watches {
    /// Opens a stream without watches. `beat` is the interval of progress notifications.
    ///
    /// # Errors
    /// The node has too many streams.
    pub fn open(app: &App, beat: Option<Duration>) -> Result<Self, Fault> {
        Ok(Self {
            app: app.clone(),
            watchers: BTreeMap::new(),
            woken: Arc::default(),
            due: VecDeque::new(),
            round: None,
            is_asked: false,
            beat: beat.map(|beat| (beat, Instant::now() + beat)),
            leaves_when_cut_off: false,
            _place: app.open_stream()?,
        })
    }

    /// Sets whether the stream ends when this node is cut off from its cluster. Otherwise it waits for the node to
    /// reconnect.
    #[must_use]
    pub fn with_leader(self, leaves_when_cut_off: bool) -> Self {
        Self { leaves_when_cut_off, ..self }
    }

    #[must_use]
    pub fn has(&self, id: i64) -> bool {
        self.watchers.contains_key(&id)
    }

    /// Adds a watch. Returns this node's revision.
    ///
    /// # Errors
    /// The node has too many watches, or has not applied a revision that it already returned.
    pub async fn add(&mut self, caller: &Caller, id: i64, wanted: Wanted) -> Result<Revision, Fault> {
        settle(&self.app, caller, &wanted.selection, true).await?;
        let waker = Waker::from(Arc::new(Ring(self.woken.clone(), id)));
        let (watcher, revision) = Watcher::new(&self.app, wanted, waker)?;
        self.watchers.insert(id, watcher);
        self.due.push_back(id);
        // Clients would apply the progress of all watches to the new one too, so restart that round.
        self.is_asked |= self.round.take().is_some_and(|round| round.is_for_all);
        Ok(revision)
    }

    /// Removes a watch. Returns false if it does not exist.
    pub fn remove(&mut self, id: i64) -> bool {
        self.watchers.remove(&id).is_some()
    }

    /// Requests a progress notification for all watches. None is sent if there is no watch, or if one starts in the
    /// future.
    pub fn ask_progress(&mut self) {
        self.is_asked = true;
    }

    /// Returns the next response. Cancel-safe: dropping the future loses nothing.
    ///
    /// # Errors
    /// The client should move to another node, because this one is shutting down or has lost its leader.
    pub async fn next(&mut self) -> Result<Told, Fault> {
        loop {
            tokio::task::consume_budget().await;
            if self.app.is_draining() {
                return Err(Leave::Draining.into());
            }
            if self.round.is_none()
                && (self.is_asked || self.beat.is_some_and(|(_, at)| at <= Instant::now()))
            {
                self.begin_round().await?;
            }
            self.due.extend(self.woken.ids.lock().unwrap_or_else(PoisonError::into_inner).drain(..));
            let told = if self.round.is_some() {
                self.go_round()
            } else if let Some(id) = self.due.pop_front() {
                self.look(id, None).0
            } else {
                self.rest().await.map(|()| None)?
            };
            if let Some(told) = told {
                return Ok(told);
            }
        }
    }

    async fn rest(&self) -> Result<(), Fault> {
        let rung = poll_fn(|context| {
            self.woken.task.register(context.waker());
            let is_quiet = self.woken.ids.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
            if is_quiet { Poll::Pending } else { Poll::Ready(()) }
        });
        match self.app.rest(rung, self.beat.map(|(_, at)| at)).await {
            Woken::Leave(Leave::CutOff)
                if !(self.leaves_when_cut_off && super::has_lost_leader(&self.app)) =>
            {
                Ok(())
            }
            Woken::Leave(why) => Err(why.into()),
            Woken::Changed(()) | Woken::Time => Ok(()),
        }
    }

    async fn begin_round(&mut self) -> Result<(), Fault> {
        let revision = self.app.revision().max(super::revision(&self.app));
        if !self.watchers.is_empty() {
            self.app.catch_up(revision).await?;
        }
        let is_for_all = std::mem::take(&mut self.is_asked);
        let left = if is_for_all {
            let have_begun = self.watchers.values().all(|watcher| watcher.has_begun(revision));
            self.watchers.keys().copied().filter(|_| have_begun).collect()
        } else {
            self.beat = self.beat.map(|(beat, _)| (beat, Instant::now() + beat));
            let quiet =
                self.watchers.iter_mut().filter_map(|(id, it)| it.wants_progress(revision).then_some(*id));
            quiet.collect()
        };
        self.round = Some(Round { revision, left, is_for_all }).filter(|round| !round.left.is_empty());
        Ok(())
    }

    fn go_round(&mut self) -> Option<Told> {
        let mut round = self.round.take()?;
        let Round { revision, is_for_all, .. } = round;
        let Some(&id) = round.left.last().filter(|_| !Flaw::ProgressBeforeEvents.is_on()) else {
            return (is_for_all && !self.watchers.is_empty())
                .then_some(Told::Progress { id: None, revision });
        };
        let (mut told, is_there) = self.look(id, Some(revision));
        if is_there && told.is_none() {
            round.left.pop();
            told = (!is_for_all && self.has(id)).then_some(Told::Progress { id: Some(id), revision });
        }
        self.round = Some(round);
        told
    }

    /// Reads once for one watch, at most up to `upto`. The flag says that the watch has nothing left up to there.
    fn look(&mut self, id: i64, upto: Option<Revision>) -> (Option<Told>, bool) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return (None, true) };
        match watcher.look(&self.app, upto) {
            Looked::Quiet => (None, true),
            Looked::Found(events, revision) => {
                self.due.push_back(id);
                let is_there = upto.is_some_and(|upto| revision >= upto);
                ((!events.is_empty()).then_some(Told::Events { id, events, revision }), is_there)
            }
            Looked::Gone(oldest) => {
                self.watchers.remove(&id);
                self.app.etcd.compacted_watches.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                (Some(Told::Compacted { id, oldest }), true)
            }
        }
    }
}
