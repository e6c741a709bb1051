//! One etcd watch: its position in the history, and how it reads the next events.
//!
//! A watch is live once it has caught up. The node then reports the first revision that concerns it, and the watch
//! skips earlier ones without reading them. So an idle watch costs nothing, and compaction does not end it.
//!
//! A watch that starts in compacted history continues if its range has not changed there, and no client has compacted.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use coracle_raft::node::Watch;
use coracle_store::gap::{Gap, GapCheck};
use coracle_store::{Change, Event, Revision, Store};

use super::Wanted;
use crate::{Admitted, App, Fault};

/// The maximum number of changes and events scanned per acquisition of the state lock.
const SCAN: usize = 2_048;

pub struct Watcher {
    wanted: Wanted,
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
    was_told: bool,
    _place: Admitted,
}

pub enum Looked {
    /// There are no events. The watch is woken when there are.
    Quiet,
    /// All events up to a revision, possibly none. The watch must read again.
    Found(Vec<(Revision, Event)>, Revision),
    /// The next revision is compacted. The value is the oldest revision at which a watch can start.
    Gone(Revision),
}

impl Watcher {
    /// Creates a watch. Also returns the node's revision.
    pub fn new(app: &App, wanted: Wanted, waker: Waker) -> Result<(Self, Revision), Fault> {
        let (place, watch) = (app.open_etcd_watch()?, app.node.watch(wanted.selection.clone()));
        let (newest, floor) = app.node.read(|store| (store.revision(), store.floor()));
        let after = wanted.from.map_or(newest, |from| Revision(from.0.saturating_sub(1)));
        let is_too_old = after.next() < floor;
        let (is_live, gap, was_told) = (false, None, false);
        Ok((Self { wanted, watch, waker, after, is_live, is_too_old, gap, was_told, _place: place }, newest))
    }

    /// Whether `at` is at or after the watch's start revision.
    pub fn has_begun(&self, at: Revision) -> bool {
        self.wanted.from.is_none_or(|from| from <= at)
    }

    /// Whether the watch is due a progress notification, because it had no events. Call it once per progress interval.
    pub fn wants_progress(&mut self, at: Revision) -> bool {
        !std::mem::take(&mut self.was_told) && self.wanted.progress && self.has_begun(at)
    }

    pub fn look(&mut self, app: &App, upto: Option<Revision>) -> Looked {
        if self.is_live {
            let announced = app.node.announced();
            let Poll::Ready(first) = self.watch.poll_changed(&mut Context::from_waker(&self.waker)) else {
                self.after = self.after.max(announced);
                return Looked::Quiet;
            };
            if self.watch.unsure_up_to() <= self.after {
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
        self.was_told |= !events.is_empty();
        Looked::Found(events, self.after)
    }

    /// Takes one step across compacted revisions.
    fn cross_gap(&mut self, store: &Store) -> Looked {
        let from = self.after.next();
        self.is_live = false;
        if self.gap.is_none() {
            self.gap = GapCheck::new(&self.wanted.selection, from).map(Box::new);
        }
        match self.gap.as_mut().map_or(Gap::Changed, |check| check.step(store)) {
            Gap::Unfinished => Looked::Found(Vec::new(), self.after),
            Gap::Changed => Looked::Gone(store.floor().max(store.compact_revision().next())),
            Gap::Unchanged { events, until } => {
                (self.gap, self.after) = (None, until);
                let wanted = events.into_iter().filter(|event| self.wants(event));
                let events: Vec<_> = wanted.map(|event| (from, event)).collect();
                self.was_told |= !events.is_empty();
                Looked::Found(events, from)
            }
        }
    }

    fn wants(&self, event: &Event) -> bool {
        let Wanted { selection, puts, deletes, .. } = &self.wanted;
        selection.contains(&event.key) && if event.record.is_some() { *puts } else { *deletes }
    }

    /// Returns the next relevant changes and advances past them. `None` if they are compacted.
    fn changes(&mut self, store: &Store, upto: Option<Revision>) -> Option<Vec<Arc<Change>>> {
        let all = store.changes_after(self.after).ok().filter(|_| !self.is_too_old)?;
        let (mut changes, mut seen, mut bytes) = (Vec::new(), 0, 0);
        for change in all.take_while(|change| upto.is_none_or(|upto| change.revision <= upto)) {
            if change.events.iter().any(|event| self.wants(event)) {
                bytes += change.bytes();
                if bytes > self.wanted.together && !changes.is_empty() {
                    break;
                }
                changes.push(change.clone());
            }
            self.after = change.revision;
            seen += change.events.len().max(1);
            if seen >= SCAN {
                break;
            }
        }
        self.is_live = self.after >= store.revision();
        Some(changes)
    }
}
