//! Passes the remaining TTLs of unrenewed sessions from one leader to the next.
//!
//! A new leader does not know when a session was last renewed, so it must grant the full TTL. If leaders kept changing,
//! a dead holder would never expire. So a leader can list the sessions that it has inherited, and then log how long it
//! has accepted renewals. It acknowledges no renewal of a listed session before it has logged that renewal.
//!
//! The list is not part of the hash, and a checkpoint has only the sessions that run out first. A node that lacks a
//! session's countdown grants the full TTL, which is always safe.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

use crate::ids::{Millis, SessionId, Timestamp};
use crate::session::Session;
use crate::store::Store;

/// The most sessions whose countdown a checkpoint keeps. They are encoded while the state is locked.
const MAX_SAVED_SESSIONS: usize = 4096;

/// An update of the list. Its times count only while the leader of `term` accepts renewals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Countdown {
    /// The Raft term of the leader. The first update of a term begins a new list.
    #[n(0)]
    pub term: u64,
    /// The time since this leader took over.
    #[n(1)]
    pub elapsed: Millis,
    #[n(2)]
    pub listed: Vec<ListedSession>,
    /// The sessions that leave the list.
    #[n(3)]
    pub renewed: Vec<SessionId>,
}

/// A session that has not been renewed under the current leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ListedSession {
    #[n(0)]
    pub id: SessionId,
    /// See [`Session::opened`]. An etcd client can use the ID of a lease again.
    #[n(1)]
    pub opened: Timestamp,
    /// See [`Session::generation`].
    #[n(2)]
    pub generation: u64,
    /// The value of [`Countdown::elapsed`] at which the TTL runs out.
    #[n(3)]
    pub ends: Millis,
}

/// The list of the last leader that has written one.
#[derive(Debug, Default)]
pub(crate) struct CountdownList {
    term: u64,
    elapsed: Millis,
    sessions: BTreeMap<SessionId, ListedSession>,
    by_end: BTreeSet<(Millis, SessionId)>,
}

impl CountdownList {
    pub fn apply(&mut self, update: Countdown) {
        if update.term != self.term {
            *self = Self::default();
        }
        self.term = update.term;
        self.elapsed = update.elapsed;
        for session in update.listed {
            self.remove(session.id);
            self.by_end.insert((session.ends, session.id));
            self.sessions.insert(session.id, session);
        }
        for id in update.renewed {
            self.remove(id);
        }
    }

    pub fn remove(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.remove(&id) {
            self.by_end.remove(&(session.ends, id));
        }
    }

    /// Returns the update that rebuilds this list from a checkpoint, unless the list is empty.
    pub fn to_saved(&self) -> Option<Countdown> {
        let first = self.by_end.iter().take(MAX_SAVED_SESSIONS);
        let listed = first.map(|(_, id)| self.sessions[id]).collect();
        let saved = Countdown { term: self.term, elapsed: self.elapsed, listed, renewed: Vec::new() };
        (!saved.listed.is_empty()).then_some(saved)
    }
}

impl Store {
    /// Returns how much of its TTL a session had left under the leader of `term`, if that leader has logged it.
    #[must_use]
    pub fn remaining_ttl_after(&self, term: u64, session: &Session) -> Option<Millis> {
        let list = &self.state.countdown;
        let listed = list.sessions.get(&session.id).filter(|_| list.term == term)?;
        let is_unchanged = listed.opened == session.opened && listed.generation == session.generation;
        is_unchanged.then(|| Millis(listed.ends.0.saturating_sub(list.elapsed.0)))
    }
}
