//! Decides whom an event names: the principal that caused it, and the owner of the claim or delivery.
//!
//! Both may depend on the event's session. A session that has ended did so no earlier than the event, so the history
//! has its record for as long as it has the event, and writes need not store anything about it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use coracle_recipes::{
    self as recipes, EventCause, EventDescription, EventDetails, barrier, election, lock, queue, semaphore,
    service,
};
use coracle_store::{
    Cause, Change, Event, Principal, Record, ResourceType, Revision, Session, SessionId, Store, session,
};

use crate::App;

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

/// Attributes the events of one page or frame. It remembers their sessions, because finding one that has ended costs a
/// search in each block of the history between the event and that end.
pub struct Attribution<'a> {
    app: &'a App,
    /// The result of each search, with the revisions for which it holds.
    sessions: BTreeMap<SessionId, (RangeInclusive<Revision>, Option<Session>)>,
}

impl<'a> Attribution<'a> {
    #[must_use]
    pub fn new(app: &'a App) -> Self {
        Self { app, sessions: BTreeMap::new() }
    }

    /// Returns the author of the change, unless the event at `index` may be another client's part in it, or a mere side
    /// effect. For example, the client that releases a lock is the author of `released`, but not of the waiter's
    /// `acquired`.
    pub fn author<'c>(&mut self, change: &'c Change, index: usize) -> Option<&'c Principal> {
        let (author, event) = (change.author()?, &change.events[index]);
        let may_concern_waiter = |it: &EventDescription| {
            (WITH_OWNERS.contains(&it.family) || it.family == barrier::NAME) && WAITER_OPS.contains(&it.op)
        };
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
    pub fn details(&mut self, change: &Change, index: usize) -> EventDetails {
        let (event, mut details) = (&change.events[index], recipes::event_details(change, index));
        if details.owner.is_none()
            && WITH_OWNERS.contains(&recipes::resource_type_name(event.key.resource_type()))
        {
            let leader =
                (event.key.resource_type() == election::RESOURCE_TYPE).then(|| election::leader_after(event));
            let named = |owner: &str| Some(Box::from(owner)).filter(|_| !owner.is_empty());
            let of_session =
                || named(&self.session(recipes::describe(event)?.session?, change.revision)?.name);
            details.owner =
                leader.flatten().flatten().and_then(|leader| named(&leader.owner)).or_else(of_session);
        }
        details
    }

    /// Returns the session that an event of `revision` refers to. A live session is returned in its current state.
    fn session(&mut self, id: SessionId, revision: Revision) -> Option<&Session> {
        if !self.sessions.get(&id).is_some_and(|(valid, _)| valid.contains(&revision)) {
            let record = self.app.node.read(|store| session_record(store, id, revision));
            let opened = record.as_ref().map_or(Revision(0), |it| it.create_revision);
            let session = record.and_then(|it| Session::decode(&it.value).ok());
            self.sessions.insert(id, (opened..=revision, session));
        }
        self.sessions.get(&id)?.1.as_ref()
    }
}

/// Returns a record of the session that existed during `revision`, which may have opened or ended it.
fn session_record(store: &Store, id: SessionId, revision: Revision) -> Option<Arc<Record>> {
    let key = session::key(id);
    let alive = store.get(&key).filter(|record| record.create_revision <= revision).cloned();
    let at = |revision| store.get_at(&key, revision).ok().flatten();
    alive.or_else(|| at(Revision(revision.0.saturating_sub(1)))).or_else(|| at(revision))
}

/// Returns the session if the event is the automatic end of a private session, which follows the loss of its last key.
fn ended_private_session(event: &Event) -> Option<Session> {
    let previous =
        event.previous.as_ref().filter(|_| event.record.is_none() && event.cause == Cause::Command)?;
    Session::decode(&previous.value).ok().filter(|session| session.private)
}
