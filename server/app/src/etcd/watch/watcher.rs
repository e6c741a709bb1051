//! One etcd watch: its position in the history, and how it reads the next events.
//!
//! A watch is live once it has caught up. The node then reports the first revision that concerns it, and the watch
//! skips earlier ones without reading them. So an idle watch costs nothing, and compaction does not end it.
//!
//! A watch that starts in compacted history continues if its range has not changed there, and no client has compacted.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use coracle_raft::node::Watch;
use coracle_store::watch::gap::{GapCheck, GapCheckResult};
use coracle_store::{Change, Event, Revision, Store};

use super::WatcherOptions;
use crate::{AdmissionSlot, ApiError, App};

/// The maximum number of changes and events scanned per acquisition of the state lock.
const SCAN_LIMIT: usize = 2_048;

pub struct Watcher {
    options: WatcherOptions,
    watch: Watch,
    waker: Waker,
    /// Every change up to this revision was sent or is irrelevant to this watch.
    after: Revision,
    is_live: bool,
    /// The watch started before the revision that a client has compacted to.
    is_too_old: bool,
    /// Runs while the next revision is compacted.
    gap: Option<Box<GapCheck>>,
    /// Events were sent since the last progress interval.
    sent_events: bool,
    _slot: AdmissionSlot,
}

pub enum WatcherRead {
    /// There are no events. The watch is woken when there are.
    Idle,
    /// All events up to a revision, possibly none. The watch must read again.
    Events(Vec<(Revision, Event)>, Revision),
    /// The next revision is compacted. The value is the oldest revision at which a watch can start.
    Compacted(Revision),
}

impl Watcher {
    /// Creates a watch. Also returns the node's revision.
    pub fn new(app: &App, request: WatcherOptions, waker: Waker) -> Result<(Self, Revision), ApiError> {
        let (slot, watch) = (app.admit_etcd_watch()?, app.node.watch(request.selection.clone()));
        let (newest, floor) = app.node.read(|store| (store.revision(), store.etcd_compact_revision()));
        let after = request.from.map_or(newest, |from| Revision(from.0.saturating_sub(1)));
        let is_too_old = after.next() < floor;
        let (is_live, gap, was_told) = (false, None, false);
        Ok((
            Self {
                options: request,
                watch,
                waker,
                after,
                is_live,
                is_too_old,
                gap,
                sent_events: was_told,
                _slot: slot,
            },
            newest,
        ))
    }

    /// Whether `at` is at or after the watch's start revision.
    pub fn has_begun(&self, at: Revision) -> bool {
        self.options.from.is_none_or(|from| from <= at)
    }

    /// Whether the watch is due a progress notification, because it had no events. Call it once per progress interval.
    pub fn wants_progress(&mut self, at: Revision) -> bool {
        !std::mem::take(&mut self.sent_events) && self.options.progress && self.has_begun(at)
    }

    pub fn read_next(&mut self, app: &App, upto: Option<Revision>) -> WatcherRead {
        if self.is_live {
            let announced = app.node.published_revision();
            let Poll::Ready(first) = self.watch.poll_changed(&mut Context::from_waker(&self.waker)) else {
                self.after = self.after.max(announced);
                return WatcherRead::Idle;
            };
            if self.watch.imprecise_up_to() <= self.after {
                self.after = self.after.max(Revision(first.0 - 1));
            }
        }
        let Some(changes) = app.node.read(|store| self.changes(store, upto)) else {
            return app.node.read(|store| self.cross_gap(store));
        };
        let of = |change: &'_ Arc<Change>| {
            let events = change.events.iter().filter(|event| self.wants(event));
            events.map(|event| (change.revision, event.clone())).collect::<Vec<_>>()
        };
        let events: Vec<_> = changes.iter().flat_map(of).collect();
        self.sent_events |= !events.is_empty();
        WatcherRead::Events(events, self.after)
    }

    /// Takes one step across compacted revisions.
    fn cross_gap(&mut self, store: &Store) -> WatcherRead {
        let from = self.after.next();
        self.is_live = false;
        if self.gap.is_none() {
            self.gap = GapCheck::new(&self.options.selection, from).map(Box::new);
        }
        match self.gap.as_mut().map_or(GapCheckResult::Changed, |check| check.step(store)) {
            GapCheckResult::Unfinished => WatcherRead::Events(Vec::new(), self.after),
            GapCheckResult::Changed => {
                WatcherRead::Compacted(store.etcd_compact_revision().max(store.compact_revision().next()))
            }
            GapCheckResult::Unchanged { events, until } => {
                (self.gap, self.after) = (None, until);
                let request = events.into_iter().filter(|event| self.wants(event));
                let events: Vec<_> = request.map(|event| (from, event)).collect();
                self.sent_events |= !events.is_empty();
                WatcherRead::Events(events, from)
            }
        }
    }

    fn wants(&self, event: &Event) -> bool {
        let WatcherOptions { selection, puts, deletes, .. } = &self.options;
        selection.contains(&event.key) && if event.record.is_some() { *puts } else { *deletes }
    }

    /// Returns the next relevant changes and advances past them. `None` if they are compacted.
    fn changes(&mut self, store: &Store, upto: Option<Revision>) -> Option<Vec<Arc<Change>>> {
        let all = store.changes_after(self.after).ok().filter(|_| !self.is_too_old)?;
        let (mut changes, mut seen, mut bytes) = (Vec::new(), 0, 0);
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
        self.is_live = self.after >= store.revision();
        Some(changes)
    }
}
