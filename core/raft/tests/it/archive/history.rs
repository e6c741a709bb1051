//! Generates a history of changes. It is also the model: every query is answered by looking at all of its changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::{
    Cause, Change, ContentType, Event, Explanation, Key, Principal, Record, ResourceType, Revision,
    Selection, SessionId, Timestamp, session,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const KEYS: u64 = 60;
const SESSIONS: u64 = 3;

/// The changes of a cluster, from revision 1.
pub struct History {
    changes: Vec<Arc<Change>>,
    state: BTreeMap<Key, Arc<Record>>,
    /// The bytes that are added to each key. Long keys give an index many pages.
    padding: usize,
    random: SmallRng,
}

impl History {
    pub fn new(seed: u64, padding: usize) -> Self {
        Self { changes: Vec::new(), state: BTreeMap::new(), padding, random: SmallRng::seed_from_u64(seed) }
    }

    /// Returns the changes of `(after, upto]`.
    pub fn range(&self, after: u64, upto: u64) -> &[Arc<Change>] {
        &self.changes[usize::try_from(after).unwrap()..usize::try_from(upto).unwrap()]
    }

    /// Returns the changes of `(after, upto]` that have a selected event.
    pub fn selected(&self, after: u64, upto: u64, selections: &[Selection]) -> Vec<Arc<Change>> {
        let is_selected = |event: &Event| selections.iter().any(|selection| selection.matches(event));
        self.range(after, upto).iter().filter(|it| it.events.iter().any(is_selected)).cloned().collect()
    }

    /// Returns a key of the history. A few keys are far more likely than the others.
    pub fn random_key(&self, random: &mut SmallRng) -> Key {
        let number = match random.random_range(0..10) {
            0 => return session::key(random_session(random)),
            1..4 => random.random_range(0..2),
            _ => random.random_range(0..KEYS),
        };
        key(&format!("{number:02}{}", "-".repeat(self.padding)))
    }

    pub fn random_selection(&self, random: &mut SmallRng) -> Selection {
        match random.random_range(0..8) {
            0 => Selection::All,
            1 => Selection::Session(random_session(random)),
            2 => Selection::Range { start: self.random_key(random), end: self.random_key(random) },
            3 => Selection::Prefix(self.random_key(random).as_bytes()[..random.random_range(0..3)].to_vec()),
            4 => Selection::Key(key("never written")),
            _ => Selection::Key(self.random_key(random)),
        }
    }

    /// Generates random changes up to revision `upto`.
    pub fn extend_to(&mut self, upto: u64) {
        let mut random = self.random.clone();
        while (self.changes.len() as u64) < upto {
            let count = if random.random_ratio(1, 15) { 40 } else { random.random_range(1..3) };
            let mut writes: Vec<Write> = Vec::new();
            for _ in 0..count {
                let key = self.random_key(&mut random);
                let length = if random.random_ratio(1, 50) { 1500 } else { random.random_range(0..30) };
                let deletes = self.state.contains_key(&key) && random.random_ratio(1, 4);
                let value = (!deletes).then(|| (0..length).map(|_| random.random::<u8>()).collect());
                let session = random.random_ratio(1, 5).then(|| random_session(&mut random));
                if writes.iter().all(|write| write.key != key) {
                    writes.push(Write { key, value, session });
                }
            }
            self.push(writes, random.random_range(0..3), random.random_ratio(1, 4));
        }
        self.random = random;
    }

    /// Appends a change, `delay` milliseconds after the previous one.
    pub fn push(&mut self, writes: Vec<Write>, delay: u64, is_annotated: bool) {
        let revision = Revision(self.changes.len() as u64 + 1);
        let time = Timestamp(self.changes.last().map_or(1000, |last| last.time.0) + delay);
        let event = |Write { key, value, session }| {
            let previous = self.state.remove(&key);
            let record = value.map(|value| {
                Arc::new(Record {
                    value: value.into(),
                    content_type: ContentType::Binary,
                    create_revision: previous.as_ref().map_or(revision, |it| it.create_revision),
                    mod_revision: revision,
                    version: previous.as_ref().map_or(1, |it| it.version + 1),
                    lifetime: session.into(),
                })
            });
            self.state.extend(record.clone().map(|record| (key.clone(), record)));
            Event { key, record, previous, cause: Cause::Command }
        };
        let events: Box<[Event]> = writes.into_iter().map(event).collect();
        // Only the store can create annotations, so they are decoded.
        let annotations = is_annotated.then(|| {
            let explained = (events.len() - 1, Explanation { cause: 1, reason: "why".into() });
            let bytes = minicbor::to_vec((Some(Principal("user:ann".into())), vec![explained])).unwrap();
            Arc::new(minicbor::decode(&bytes).unwrap())
        });
        self.changes.push(Arc::new(Change::new(revision, time, events, annotations)));
    }
}

/// A put, or a delete if it has no value.
pub struct Write {
    pub key: Key,
    pub value: Option<Vec<u8>>,
    pub session: Option<SessionId>,
}

pub fn put(name: &str, value: impl Into<Vec<u8>>) -> Write {
    Write { key: key(name), value: Some(value.into()), session: None }
}

pub fn delete(name: &str) -> Write {
    Write { key: key(name), value: None, session: None }
}

pub fn key(name: &str) -> Key {
    Key::new(ResourceType::KV, name.as_bytes())
}

/// Groups the keys from `20` to `49` by their first digit, as those of messages are grouped by queue.
pub fn key_group(key: &Key) -> Option<&[u8]> {
    let is_grouped =
        key.resource_type() == ResourceType::KV && matches!(key.name(), [b'2'..=b'4', b'0'..=b'9', ..]);
    is_grouped.then(|| &key.as_bytes()[..2])
}

fn random_session(random: &mut SmallRng) -> SessionId {
    SessionId(random.random_range(1..=SESSIONS))
}
