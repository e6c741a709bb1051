//! One etcd watch: its position in the history, and how it reads the next events.
//!
//! A watch is live once it has caught up. The node then reports the first revision that concerns it, and the watch
//! skips earlier ones without reading them. So an idle watch costs nothing, and compaction does not end it.
//!
//! A watch that starts in compacted history continues if its range has not changed there, and no client has compacted.
//! That check and reads of the archive run in the background, as a [`Load`].

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use coracle_raft::node::Watch;
use coracle_store::{Change, Event, HistoryError, Revision, Selection, Store};

use super::WatcherOptions;
use super::load::{Load, Loaded, Loader};
use crate::etcd::gap::QuietRange;
use crate::{AdmissionSlot, ApiError, App};

/// The maximum number of changes and events scanned per acquisition of the state lock.
const SCAN_LIMIT: usize = 2_048;
/// The memory of a watch apart from its keys: its state, its waker and its entries in the node's indexes.
const WATCH_BYTES: usize = 500;

pub struct Watcher {
    options: WatcherOptions,
    watch: Watch,
    waker: Waker,
    /// Every change up to this revision was sent or is irrelevant to this watch.
    after: Revision,
    pace: Pace,
    /// The watch started before the revision that a client has compacted to.
    is_too_old: bool,
    /// The read in progress, and the node's revision when it started.
    load: Option<Box<(Load, Revision)>>,
    /// Events were sent since the last progress interval.
    sent_events: bool,
    _slot: AdmissionSlot,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    Live,
    /// The watch is catching up from memory.
    Behind,
    /// The watch was already behind when it needed the archive, so catching up may take long.
    Lagging,
}

pub enum WatcherRead {
    /// There are no events. The watch is woken when there are.
    Idle,
    /// All events up to a revision, possibly none. The watch must read again.
    Events(Vec<(Revision, Event)>, Revision),
    /// A background read is running. The watch is woken when it ends.
    Loading,
    /// The next revision is compacted. The value is the oldest revision at which a watch can start.
    Compacted(Revision),
}

impl Watcher {
    /// Creates a watch. Also returns the node's revision.
    pub fn new(app: &App, request: WatcherOptions, waker: Waker) -> Result<(Self, Revision), ApiError> {
        let slot = app.admit_etcd_watch(watch_bytes(&request.selection))?;
        let watch = app.node.watch(request.selection.clone());
        let (newest, floor) = app.node.read(|store| (store.revision(), store.etcd_compact_revision()));
        let after = request.from.map_or(newest, |from| Revision(from.0.saturating_sub(1)));
        let is_too_old = after.next() < floor;

        let options = request;
        let pace = Pace::Behind;
        let watcher = Self {
            options,
            watch,
            waker,
            after,
            pace,
            is_too_old,
            load: None,
            sent_events: false,
            _slot: slot,
        };
        Ok((watcher, newest))
    }

    /// Whether the watch is catching up from the archive.
    pub fn is_lagging(&self) -> bool {
        self.pace == Pace::Lagging
    }

    /// Whether `at` is at or after the watch's start revision.
    pub fn has_begun(&self, at: Revision) -> bool {
        self.options.from.is_none_or(|from| from <= at)
    }

    /// Whether the watch is due a progress notification, because it had no events. Call it once per progress interval.
    pub fn wants_progress(&mut self, at: Revision) -> bool {
        !std::mem::take(&mut self.sent_events) && self.options.progress && self.has_begun(at)
    }

    /// Reads the next events, at most up to `upto`.
    ///
    /// # Errors
    /// This node cannot read its archive now.
    pub fn read_next(
        &mut self,
        app: &App,
        loader: &Loader,
        upto: Option<Revision>,
    ) -> Result<WatcherRead, HistoryError> {
        if self.load.is_some() {
            return self.poll_load(app);
        }
        if self.is_too_old {
            return Ok(app.node.read(|store| compacted(store, store.archive_start())));
        }
        if upto.is_some_and(|upto| upto <= self.after) {
            return Ok(WatcherRead::Events(Vec::new(), self.after));
        }

        if self.pace == Pace::Live {
            let announced = app.node.published_revision();
            let Poll::Ready(first) = self.watch.poll_changed(&mut Context::from_waker(&self.waker)) else {
                self.after = self.after.max(announced);
                return Ok(WatcherRead::Idle);
            };
            if self.watch.imprecise_up_to() <= self.after {
                self.after = self.after.max(Revision(first.0 - 1));
            }
        }

        let newest = match app.node.read(|store| self.changes(store, upto).ok_or(store.revision())) {
            Ok(changes) => return Ok(self.events_of(&changes)),
            Err(newest) => newest,
        };

        let upto = upto.map_or(newest, |upto| upto.min(newest));
        if upto <= self.after {
            self.fall_behind();
            return Ok(WatcherRead::Events(Vec::new(), self.after));
        }

        if self.pace == Pace::Behind {
            self.pace = Pace::Lagging;
        }
        let WatcherOptions { selection, max_batch_bytes, .. } = &self.options;
        let load = loader.start(app, selection.clone(), (self.after, upto), *max_batch_bytes);
        self.load = Some(Box::new((load, newest)));
        self.poll_load(app)
    }

    fn poll_load(&mut self, app: &App) -> Result<WatcherRead, HistoryError> {
        let polled = self.load.as_deref_mut().map(|(load, newest)| (load.poll(&self.waker), *newest));
        let Some((Poll::Ready(loaded), newest)) = polled else { return Ok(WatcherRead::Loading) };
        self.load = None;
        self.fall_behind();

        Ok(match loaded? {
            Loaded::Changes(run) => {
                self.after = run.scanned_to;
                // The node reports any later change, because the watch was not polled during the read.
                if self.after >= newest {
                    self.pace = Pace::Live;
                }
                self.events_of(&run.changes)
            }
            Loaded::Quiet(QuietRange { events, until }) => {
                let from = std::mem::replace(&mut self.after, until).next();
                let wanted = events.into_iter().filter(|event| self.wants(event));
                let events: Vec<_> = wanted.map(|event| (from, event)).collect();
                self.sent_events |= !events.is_empty();
                WatcherRead::Events(events, from)
            }
            Loaded::Compacted(upto) => app.node.read(|store| compacted(store, upto)),
        })
    }

    fn fall_behind(&mut self) {
        if self.pace == Pace::Live {
            self.pace = Pace::Behind;
        }
    }

    /// Returns the wanted events of changes that the watch has advanced past.
    fn events_of(&mut self, changes: &[Arc<Change>]) -> WatcherRead {
        let of = |change: &'_ Arc<Change>| {
            let events = change.events.iter().filter(|event| self.wants(event));
            events.map(|event| (change.revision, event.clone())).collect::<Vec<_>>()
        };
        let events: Vec<_> = changes.iter().flat_map(of).collect();
        self.sent_events |= !events.is_empty();
        WatcherRead::Events(events, self.after)
    }

    fn wants(&self, event: &Event) -> bool {
        let WatcherOptions { selection, puts, deletes, .. } = &self.options;
        selection.contains(&event.key) && if event.record.is_some() { *puts } else { *deletes }
    }

    /// Returns the next relevant changes and advances past them. `None` if they are not in memory.
    fn changes(&mut self, store: &Store, upto: Option<Revision>) -> Option<Vec<Arc<Change>>> {
        let all = store.changes_after(self.after).ok()?;

        let mut changes = Vec::new();
        let mut seen = 0;
        let mut bytes = 0;
        for change in all.take_while(|change| upto.is_none_or(|upto| change.revision <= upto)) {
            if change.events.iter().any(|event| self.wants(event)) {
                bytes += change.bytes();
                if bytes > self.options.max_batch_bytes && !changes.is_empty() {
                    break;
                }
                changes.push(change.clone());
            }
            self.after = change.revision;
            seen += change.events.len().max(1);
            if seen >= SCAN_LIMIT {
                break;
            }
        }

        if self.after >= store.revision() {
            self.pace = Pace::Live;
        } else {
            self.fall_behind();
        }
        Some(changes)
    }
}

/// The memory of a watch. Its options and the node's index each have the keys.
fn watch_bytes(selection: &Selection) -> usize {
    let keys = match selection {
        Selection::Key(key) => key.as_bytes().len(),
        Selection::Prefix(prefix) => prefix.len(),
        Selection::Range { start, end } => start.as_bytes().len() + end.as_bytes().len(),
        Selection::All | Selection::Session(_) => 0,
    };
    WATCH_BYTES + 2 * keys
}

/// Ends a watch that cannot continue at or before `upto`.
fn compacted(store: &Store, upto: Revision) -> WatcherRead {
    WatcherRead::Compacted(store.etcd_compact_revision().max(upto.next()))
}
