//! Remembers the evicted events that detached a key from a live session.
//!
//! Every renewal asks what its session has lost since the previous one. On a busy cluster that is further back than the
//! tail reaches, and a renewal must not wait for the disk. This is a bounded cache for readers. It is not stored, and
//! no rule reads it.

use std::collections::{BTreeMap, VecDeque};

use crate::ids::{Revision, SessionId};
use crate::mvcc::history::{detached_from, event_bytes};
use crate::mvcc::record::{Change, Event};
use crate::session::SessionIndex;
use crate::store::Store;

/// The total size of the remembered events. Beyond it, the oldest is dropped.
const CAPACITY_BYTES: usize = 2 << 20;

#[derive(Default)]
pub(crate) struct Detachments {
    /// Nothing is known up to this revision, at which the tail started when the state was loaded.
    since: Revision,
    sessions: BTreeMap<SessionId, SessionDetachments>,
    /// The session and the size of each event, oldest first.
    order: VecDeque<(SessionId, usize)>,
    bytes: usize,
}

#[derive(Default)]
struct SessionDetachments {
    /// The revision of the newest event that was dropped.
    since: Revision,
    events: VecDeque<(Revision, Event)>,
}

impl Detachments {
    pub fn after(since: Revision) -> Self {
        Self { since, ..Self::default() }
    }

    /// Remembers the events of a change that is being evicted.
    pub fn record(&mut self, change: &Change, live: &SessionIndex) {
        for event in &change.events {
            let Some(id) = detached_from(event).filter(|id| live.get(*id).is_some()) else { continue };
            self.sessions.entry(id).or_default().events.push_back((change.revision, event.clone()));
            self.order.push_back((id, event_bytes(event)));
            self.bytes += event_bytes(event);
            while self.bytes > CAPACITY_BYTES {
                self.drop_oldest();
            }
        }
        // Every entry has a remembered event or a live session, or else it is garbage.
        if self.sessions.len() > 2 * (self.order.len() + live.iter().len()) {
            self.sessions.retain(|id, session| !session.events.is_empty() || live.get(*id).is_some());
        }
    }

    fn drop_oldest(&mut self) {
        let (id, bytes) = self.order.pop_front().expect("the size is that of the events in the queue");
        self.bytes -= bytes;
        let session = self.sessions.get_mut(&id).expect("a session with events is not removed");
        session.since = session.events.pop_front().expect("both queues have the same events").0;
        if session.events.len() < session.events.capacity() / 4 {
            session.events.shrink_to_fit();
        }
    }

    /// Returns a session's events after a revision, oldest first.
    fn events(&self, id: SessionId, after: Revision) -> impl Iterator<Item = &(Revision, Event)> {
        self.sessions.get(&id).into_iter().flat_map(move |SessionDetachments { events, .. }| {
            events.range(events.partition_point(|(revision, _)| *revision <= after)..)
        })
    }
}

impl Store {
    /// Returns the keys that were detached from a live session after revision `after` and are not attached to it now.
    /// For each, in key order, it yields the newest such event. The result is complete from [`Self::detached_since`].
    pub fn detached_keys(&self, id: SessionId, after: Revision) -> impl Iterator<Item = (Revision, &Event)> {
        let evicted = self.state.detachments.events(id, after.max(self.compact_revision()));
        let in_tail = self.state.history.detached(id, &[], after);
        let mut newest = BTreeMap::new();
        newest.extend(evicted.map(|(revision, event)| (&event.key, (*revision, event))));
        newest.extend(in_tail.map(|(change, event)| (&event.key, (change.revision, event))));
        let is_detached =
            move |event: &Event| self.get(&event.key).is_none_or(|record| record.session() != Some(id));
        newest.into_values().filter(move |(_, event)| is_detached(event))
    }

    /// Returns the revision after which [`Self::detached_keys`] knows every event of a live session.
    #[must_use]
    pub fn detached_since(&self, id: SessionId) -> Revision {
        let Detachments { since, sessions, .. } = &self.state.detachments;
        let dropped = sessions.get(&id).map_or(*since, |session| session.since.max(*since));
        dropped.max(self.compact_revision())
    }
}
