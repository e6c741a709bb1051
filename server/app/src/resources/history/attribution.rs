//! Decides whom an event names: the principal that caused it, and the owner of the claim or delivery.
//!
//! Both may depend on the event's session. A session that has ended did so no earlier than the event, so the history
//! has its record for as long as it has the event, and writes need not store anything about it.

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_recipes::{
    self as recipes, EventCause, EventDescription, EventDetails, barrier, election, lock, queue, semaphore,
    service,
};
use coracle_store::{
    Cause, Change, Event, HistoryError, Key, Principal, Record, ResourceType, Revision, Selection, Session,
    SessionId, Store, session,
};

use crate::App;

/// The maximum number of sessions that a stream remembers between frames.
const REMEMBERED: usize = 256;
/// The resource types whose events have an `owner`.
const WITH_OWNERS: [&str; 4] = [lock::NAME, semaphore::NAME, election::NAME, queue::NAME];
/// What can happen to a waiter as a consequence of another client's request, such as a release or a send.
const WAITER_OPS: [&str; 10] = [
    "acquired",
    "converted",
    "leading",
    "elected",
    "received",
    "consumer",
    "entered",
    "waiting",
    "left",
    "overdue",
];

/// Attributes events. Each must first be passed to [`Self::load`]. It remembers their sessions, because finding one that
/// has ended costs a search of the history between the event and that end.
#[derive(Default)]
pub struct Attribution {
    /// By ID and by the last revision for which the result holds, because the ID of an etcd lease can be reused.
    sessions: BTreeMap<(SessionId, Revision), FoundSession>,
}

/// The result of one search for a session.
struct FoundSession {
    /// The first revision for which it holds.
    from: Revision,
    identity: Option<SessionIdentity>,
    is_archived: bool,
}

struct SessionIdentity {
    name: Box<str>,
    owner: Principal,
}

impl Attribution {
    /// Finds the session of the event at `index`, if its attribution depends on one.
    ///
    /// # Errors
    /// This node cannot read the part of the history that has the session.
    pub async fn load(&mut self, app: &App, change: &Change, index: usize) -> Result<(), HistoryError> {
        let revision = change.revision;
        let Some(id) = needed_session(change, index).filter(|id| self.found(*id, revision).is_none()) else {
            return Ok(());
        };
        let key = session::key(id);
        let in_memory = app.node.read(|store| session_record(store, &key, revision));
        let is_archived = matches!(in_memory, Err(HistoryError::Archived));
        let (record, upto) = if is_archived {
            Box::pin(archived_session_record(app, key, revision)).await?
        } else {
            (in_memory.unwrap_or_default(), revision)
        };
        let from = record.as_ref().map_or(Revision(0), |it| it.create_revision).min(revision);
        let session = record.and_then(|it| Session::decode(&it.value).ok());
        let identity = session.map(|it| SessionIdentity { name: it.name, owner: it.owner });
        self.sessions.insert((id, upto), FoundSession { from, identity, is_archived });
        Ok(())
    }

    /// Forgets the sessions that a stream which has passed `revision` does not need again, or can find in memory.
    pub fn forget_up_to(&mut self, revision: Revision) {
        self.sessions.retain(|(_, upto), found| found.is_archived && *upto > revision);
        if self.sessions.is_empty() || self.sessions.len() > REMEMBERED {
            self.sessions = BTreeMap::new();
        }
    }

    /// Returns the author of the change, unless the event at `index` may be another client's part in it, or a mere side
    /// effect. For example, the client that releases a lock is the author of `released`, but not of the waiter's
    /// `acquired`.
    pub fn author<'c>(&self, change: &'c Change, index: usize) -> Option<&'c Principal> {
        let author = change.author()?;
        let event = &change.events[index];
        // A receive or a nack drops the expired messages that it comes across.
        if change.explanation(index).is_some_and(|it| it.cause == EventCause::Expired as u8) {
            return None;
        }

        let is_author = match event.key.resource_type() {
            ResourceType::SESSION => ended_private_session(event).is_none_or(|it| it.owner == *author),
            // When protection starts or ends, a service's watch adds events for instances that did not change.
            service::RESOURCE_TYPE => {
                event.record.as_ref().is_none_or(|it| it.mod_revision == change.revision)
            }
            _ => match recipes::describe(event).filter(may_concern_waiter) {
                Some(described) => self.session(described.session?, change.revision)?.owner == *author,
                None => true,
            },
        };
        is_author.then_some(author)
    }

    /// Returns the details of the event at `index`. A claim or delivery without an `owner` gets its session's name.
    #[must_use]
    pub fn details(&self, change: &Change, index: usize) -> EventDetails {
        let event = &change.events[index];
        let mut details = recipes::event_details(change, index);
        if details.owner.is_none()
            && WITH_OWNERS.contains(&recipes::resource_type_name(event.key.resource_type()))
        {
            let leader =
                (event.key.resource_type() == election::RESOURCE_TYPE).then(|| election::leader_after(event));
            let named = |owner: &str| (!owner.is_empty()).then(|| Box::from(owner));
            let of_session =
                || named(&self.session(recipes::describe(event)?.session?, change.revision)?.name);
            details.owner =
                leader.flatten().flatten().and_then(|leader| named(&leader.owner)).or_else(of_session);
        }
        details
    }

    /// Returns the session that an event of `revision` refers to. A live session is returned in its current state.
    fn session(&self, id: SessionId, revision: Revision) -> Option<&SessionIdentity> {
        self.found(id, revision)?.identity.as_ref()
    }

    fn found(&self, id: SessionId, revision: Revision) -> Option<&FoundSession> {
        let (_, found) = self.sessions.range((id, revision)..=(id, Revision(u64::MAX))).next()?;
        (found.from <= revision).then_some(found)
    }
}

fn may_concern_waiter(it: &EventDescription) -> bool {
    (WITH_OWNERS.contains(&it.family) || it.family == barrier::NAME) && WAITER_OPS.contains(&it.op)
}

/// Returns the session that the author or the owner of the event at `index` depends on.
fn needed_session(change: &Change, index: usize) -> Option<SessionId> {
    let event = &change.events[index];
    if event.key.resource_type() == ResourceType::KV {
        return None;
    }
    let family = recipes::resource_type_name(event.key.resource_type());
    let has_owner = WITH_OWNERS.contains(&family);
    let described = (has_owner || family == barrier::NAME).then(|| recipes::describe(event))??;
    described.session.filter(|_| {
        (change.author().is_some() && may_concern_waiter(&described))
            || (has_owner && recipes::event_details(change, index).owner.is_none())
    })
}

/// Returns a record of the session that existed during `revision`, which may have opened or ended it.
fn session_record(store: &Store, key: &Key, revision: Revision) -> Result<Option<Arc<Record>>, HistoryError> {
    if let Some(alive) = store.get(key).filter(|record| record.create_revision <= revision) {
        return Ok(Some(alive.clone()));
    }
    match store.get_at(key, Revision(revision.0.saturating_sub(1)))? {
        None => store.get_at(key, revision),
        before => Ok(before),
    }
}

/// Like [`session_record`], for a revision in the archive: the session's next event has its record. Also returns the
/// revision up to which the result holds.
async fn archived_session_record(
    app: &App,
    key: Key,
    revision: Revision,
) -> Result<(Option<Arc<Record>>, Revision), HistoryError> {
    let mut after = Revision(revision.0.saturating_sub(1));
    let newest = app.revision();
    let selections = [Selection::Key(key)];

    while after < newest {
        let run = match app.node.changes_after(after, newest, &selections, 1).await {
            Err(HistoryError::Compacted(_) | HistoryError::BeforeRestore(_)) => return Ok((None, revision)),
            run => run?,
        };
        if let Some(change) = run.changes.first() {
            let event = change.events.iter().find(|event| selections[0].matches(event));
            let opened = event.filter(|_| change.revision == revision).and_then(|it| it.record.clone());
            return Ok((event.and_then(|it| it.previous.clone()).or(opened), change.revision));
        }
        after = run.scanned_to;
    }

    // An etcd lease has no events.
    Ok((None, newest))
}

/// Returns the session if the event is the automatic end of a private session, which follows the loss of its last key.
fn ended_private_session(event: &Event) -> Option<Session> {
    let previous =
        event.previous.as_ref().filter(|_| event.record.is_none() && event.cause == Cause::Command)?;
    Session::decode(&previous.value).ok().filter(|session| session.private)
}
