//! Finds the watchers that a change affects, using an index whose lookup cost does not grow with unrelated watchers.

pub mod gap;
mod interval_tree;
mod pattern;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::ids::{Key, SessionId};
use crate::mvcc::record::{Change, Event, Record};
use crate::session;
use crate::testing::work_counter::step;
use crate::watch::interval_tree::IntervalTree;
pub use crate::watch::pattern::KeyPattern;
use crate::watch::pattern::PatternIndex;

/// The keys that a watcher is interested in. Keys include their resource type byte.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selection {
    /// All keys of all resource types.
    All,
    /// One key.
    Key(Key),
    /// Keys that start with these bytes. A resource type byte alone selects the whole type.
    Prefix(Vec<u8>),
    /// Keys in [start, end).
    Range { start: Key, end: Key },
    /// A session, and every key that is attached to it, changes while attached, or is detached from it.
    Session(SessionId),
}

impl Selection {
    #[must_use]
    pub fn contains(&self, key: &Key) -> bool {
        match self {
            Self::All => true,
            Self::Key(k) => k == key,
            Self::Prefix(p) => key.as_bytes().starts_with(p),
            Self::Range { start, end } => start <= key && key < end,
            Self::Session(id) => session::id_of(key) == Some(*id),
        }
    }

    /// Returns whether the selection includes the event.
    #[must_use]
    pub fn matches(&self, event: &Event) -> bool {
        match self {
            Self::Session(id) => sessions_of(event).any(|session| session == *id),
            _ => self.contains(&event.key),
        }
    }
}

/// An index of watchers by selection. The cost of `matching` depends on the key's length, and not on the number of
/// watchers that do not match.
#[derive(Default)]
pub struct Watchers {
    next: u64,
    selections: BTreeMap<WatcherId, Selection>,
    all: BTreeSet<WatcherId>,
    keys: BTreeMap<Key, BTreeSet<WatcherId>>,
    prefixes: BTreeMap<Vec<u8>, BTreeSet<WatcherId>>,
    /// The number of watched prefixes of each length. A lookup truncates the key to each of these lengths.
    lengths: BTreeMap<usize, usize>,
    ranges: IntervalTree,
    patterns: PatternIndex,
    sessions: BTreeMap<SessionId, BTreeSet<WatcherId>>,
}

/// Identity of a registered watcher, unique in one [`Watchers`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatcherId(pub u64);

impl Watchers {
    pub fn insert(&mut self, selection: Selection) -> WatcherId {
        let id = WatcherId(self.next);
        self.next += 1;

        match &selection {
            Selection::All => {
                self.all.insert(id);
            }
            Selection::Key(key) => {
                self.keys.entry(key.clone()).or_default().insert(id);
            }
            Selection::Prefix(prefix) => {
                let watchers = self.prefixes.entry(prefix.clone()).or_insert_with(|| {
                    *self.lengths.entry(prefix.len()).or_default() += 1;
                    BTreeSet::new()
                });
                watchers.insert(id);
            }
            Selection::Range { start, end } => {
                self.ranges.insert(id, start.clone(), end.clone());
            }
            Selection::Session(session) => {
                self.sessions.entry(*session).or_default().insert(id);
            }
        }

        self.selections.insert(id, selection);
        id
    }

    /// Adds a watcher of the keys that match a pattern.
    pub fn insert_pattern(&mut self, pattern: KeyPattern) -> WatcherId {
        let id = WatcherId(self.next);
        self.next += 1;
        self.patterns.insert(id, pattern);
        id
    }

    /// Removes a watcher. An unknown ID is ignored.
    pub fn remove(&mut self, id: WatcherId) {
        match self.selections.remove(&id) {
            None => self.patterns.remove(id),
            Some(Selection::All) => {
                self.all.remove(&id);
            }
            Some(Selection::Key(key)) => {
                remove_from(&mut self.keys, &key, id);
            }
            Some(Selection::Prefix(prefix)) => {
                if remove_from(&mut self.prefixes, &prefix, id)
                    && let Some(count) = self.lengths.get_mut(&prefix.len())
                {
                    *count -= 1;
                    if *count == 0 {
                        self.lengths.remove(&prefix.len());
                    }
                }
            }
            Some(Selection::Range { start, .. }) => {
                self.ranges.remove(id, &start);
            }
            Some(Selection::Session(session)) => {
                remove_from(&mut self.sessions, &session, id);
            }
        }
    }

    /// Calls `found` once for each watcher that matches at least one event of the change.
    pub fn matching(&self, change: &Change, found: &mut dyn FnMut(WatcherId)) {
        let found = &mut |id| {
            step(0);
            found(id);
        };
        self.all.iter().for_each(|id| found(*id));

        if let [event] = &*change.events {
            // A watcher has one selection, so a single event cannot match it twice.
            self.match_event(event, found);
            return;
        }

        let mut seen = BTreeSet::new();
        for event in &change.events {
            self.match_event(event, &mut |id| {
                if seen.insert(id) {
                    found(id);
                }
            });
        }
    }

    /// Calls `found` for each watcher of exactly this session or its key.
    pub fn match_session(&self, id: SessionId, found: &mut dyn FnMut(WatcherId)) {
        let lists = [self.sessions.get(&id), self.keys.get(&session::key(id))];
        lists.into_iter().flatten().flatten().for_each(|id| found(*id));
    }

    /// Number of watchers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.selections.len() + self.patterns.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn match_event(&self, event: &Event, found: &mut dyn FnMut(WatcherId)) {
        self.match_key(&event.key, found);
        if !self.sessions.is_empty() {
            let watchers = sessions_of(event).filter_map(|session| self.sessions.get(&session));
            watchers.flatten().for_each(|id| found(*id));
        }
    }

    fn match_key(&self, key: &Key, found: &mut dyn FnMut(WatcherId)) {
        let bytes = key.as_bytes();
        let by_key = self.keys.get(key).into_iter().flatten();
        let by_prefix = self
            .lengths
            .keys()
            .take_while(|length| **length <= bytes.len())
            .filter_map(|length| self.prefixes.get(&bytes[..*length]))
            .flatten();
        by_key.chain(by_prefix).for_each(|id| found(*id));
        self.ranges.containing(key, found);
        self.patterns.matching(key, found);
    }
}

/// Returns the distinct sessions that an event affects: the one stored under its key, and the key's old and new
/// session.
fn sessions_of(event: &Event) -> impl Iterator<Item = SessionId> {
    let session = |record: &Option<Arc<Record>>| record.as_ref().and_then(|record| record.session());
    let about = session::id_of(&event.key);
    let from = session(&event.previous);
    let to = session(&event.record);
    let from = from.filter(|_| from != about);
    let to = to.filter(|_| to != from && to != about);
    [about, from, to].into_iter().flatten()
}

/// Removes a watcher from a list. Returns `true` if the list became empty and was removed.
fn remove_from<K: Ord>(lists: &mut BTreeMap<K, BTreeSet<WatcherId>>, key: &K, id: WatcherId) -> bool {
    let Some(watchers) = lists.get_mut(key) else { return false };
    watchers.remove(&id);
    let emptied = watchers.is_empty();
    if emptied {
        lists.remove(key);
    }
    emptied
}
