//! Defines sessions, which limit the lifetime of the keys and claims attached to them.
//!
//! A session is stored as an ordinary key of [`crate::ResourceType::SESSION`], so watches, history, snapshots and
//! checkpoints need no special case. Its deadline is not stored: renewals are not logged, and only the leader tracks
//! deadlines (see the Raft crate).

pub mod claim;
pub mod countdown;
mod expiry;
mod liveness;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use minicbor::{Decode, Encode};

use crate::cbor;
use crate::command::{OnExpire, OpenSession, Principal};
use crate::ids::{Key, Millis, ResourceType, SessionId, Timestamp, Value};
use crate::mvcc;
use crate::mvcc::record::Record;

/// The replicated part of a session.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Session {
    #[n(0)]
    pub id: SessionId,
    #[n(1)]
    pub ttl: Millis,
    #[n(2)]
    pub name: Box<str>,
    #[n(3)]
    pub meta: Box<str>,
    #[n(4)]
    pub on_expire: OnExpire,
    /// The principal that opened the session, or that adopted it later.
    #[n(5)]
    pub owner: Principal,
    /// The log time at which the session was opened.
    #[n(6)]
    pub opened: Timestamp,
    /// Raised by each logged renewal (one that carries progress or metadata). An expiry that names an older
    /// generation does nothing.
    #[n(7)]
    pub generation: u64,
    #[n(8)]
    pub progress: Option<u8>,
    #[n(9)]
    pub note: Option<Box<str>>,
    /// Whether `ttl=` on a claim opened the session. It then exists only for that claim and ends with it.
    #[n(10)]
    pub private: bool,
    /// How long after the session expires recipes wait before they grant what it held.
    #[n(11)]
    pub lock_delay: Option<Millis>,
    /// The session is marked as stalled if its progress does not change for this long.
    #[n(12)]
    pub stall_after: Option<Millis>,
    /// The log time of the last change in progress, or of the opening. Set only if `stall_after` is.
    #[n(13)]
    pub progressed_at: Option<Timestamp>,
    /// When the session was marked as stalled: alive, but not making progress.
    #[n(14)]
    pub stalled: Option<Timestamp>,
    /// When the session was marked as suspect: not renewed for two thirds of its TTL.
    #[n(15)]
    pub suspect: Option<Timestamp>,
}

impl Session {
    pub(crate) fn opened(open: &OpenSession, owner: Principal, now: Timestamp, private: bool) -> Self {
        Self {
            id: open.id,
            ttl: open.ttl,
            name: open.name.clone(),
            meta: open.meta.clone(),
            on_expire: open.on_expire,
            owner,
            opened: now,
            generation: 1,
            progress: None,
            note: None,
            private,
            lock_delay: open.lock_delay,
            stall_after: open.stall_after,
            progressed_at: open.stall_after.map(|_| now),
            stalled: None,
            suspect: None,
        }
    }

    /// Returns when the session will stall unless its progress changes. A session at 100% never stalls.
    pub(crate) fn stalls_at(&self) -> Option<Timestamp> {
        let at = self.progressed_at?.after(self.stall_after?);
        (self.stalled.is_none() && self.progress != Some(DONE)).then_some(at)
    }

    /// Encodes the session as the value of its key.
    pub(crate) fn encode(&self) -> Value {
        cbor::to_vec(self).into()
    }

    /// Decodes the value of a session key.
    ///
    /// # Errors
    /// If the value is not a session of this version.
    pub fn decode(value: &[u8]) -> Result<Self, minicbor::decode::Error> {
        minicbor::decode(value)
    }
}

/// The key a session is stored under.
#[must_use]
pub fn key(id: SessionId) -> Key {
    Key::new(ResourceType::SESSION, &id.0.to_be_bytes())
}

/// Returns the ID of the session that is stored under `key`, or `None` for any other key.
#[must_use]
pub fn id_of(key: &Key) -> Option<SessionId> {
    let id = (key.resource_type() == ResourceType::SESSION).then(|| key.name().try_into().ok())??;
    Some(SessionId(u64::from_be_bytes(id)))
}

/// The progress value that means finished.
const DONE: u8 = 100;

static NO_KEYS: BTreeSet<Key> = BTreeSet::new();

/// An index of the live sessions and their attached keys. It is derived entirely from the keys.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionIndex {
    live: BTreeMap<SessionId, Arc<Session>>,
    attached: BTreeMap<SessionId, BTreeSet<Key>>,
    /// The sessions that can stall, ordered by when they will.
    stalling: BTreeSet<(Timestamp, SessionId)>,
    /// The number of sessions that each user and token owns.
    owned: BTreeMap<Principal, u64>,
}

impl SessionIndex {
    pub fn get(&self, id: SessionId) -> Option<&Arc<Session>> {
        self.live.get(&id)
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Session>> + use<'_> {
        self.live.values()
    }

    /// Returns the live sessions with IDs above `id`, in ID order.
    pub fn after(&self, id: SessionId) -> impl DoubleEndedIterator<Item = &Arc<Session>> + use<'_> {
        self.live.range((Bound::Excluded(id), Bound::Unbounded)).map(|(_, session)| session)
    }

    pub fn count_owned_by(&self, owner: &Principal) -> u64 {
        self.owned.get(owner).copied().unwrap_or(0)
    }

    /// The session that stalls next, and when.
    pub fn next_stall(&self) -> Option<(Timestamp, SessionId)> {
        self.stalling.first().copied()
    }

    /// Keys attached to a session, in key order.
    pub fn attached(&self, id: SessionId) -> &BTreeSet<Key> {
        self.attached.get(&id).unwrap_or(&NO_KEYS)
    }

    /// Returns a session's keys that start with `prefix` (resource type byte first; empty for all), in key order.
    pub fn attached_under(
        &self,
        id: SessionId,
        prefix: &[u8],
    ) -> impl DoubleEndedIterator<Item = &Key> + use<'_> {
        self.attached(id).range(mvcc::prefix_bounds(Key::from_bytes(prefix)))
    }

    /// Updates the index after one key has changed.
    pub fn on_key_changed(&mut self, key: &Key, previous: Option<&Record>, record: Option<&Record>) {
        let from = previous.and_then(Record::session);
        let to = record.and_then(Record::session);
        if from != to {
            if let Some(id) = from
                && let Some(keys) = self.attached.get_mut(&id)
            {
                keys.remove(key);
                if keys.is_empty() {
                    self.attached.remove(&id);
                }
            }
            if let Some(id) = to {
                self.attached.entry(id).or_default().insert(key.clone());
            }
        }

        if key.resource_type() == ResourceType::SESSION {
            let session =
                |record: &Record| Session::decode(&record.value).expect("a stored session must decode");
            if let Some(gone) = previous.map(session) {
                if let Some(at) = gone.stalls_at() {
                    self.stalling.remove(&(at, gone.id));
                }
                self.live.remove(&gone.id);
                match self.owned.get_mut(&gone.owner) {
                    Some(1) => drop(self.owned.remove(&gone.owner)),
                    Some(count) => *count -= 1,
                    None => {}
                }
            }

            if let Some(session) = record.map(session) {
                if let Some(at) = session.stalls_at() {
                    self.stalling.insert((at, session.id));
                }
                if session.owner.is_authenticated() {
                    *self.owned.entry(session.owner.clone()).or_default() += 1;
                }
                self.live.insert(session.id, Arc::new(session));
            }
        }
    }
}
