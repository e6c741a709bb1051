//! Decides whom an event names: the principal that caused it, and the owner of the claim or delivery.
//!
//! Both may depend on the event's session. A session that has ended did so no earlier than the event, so the history
//! has its last record for as long as it has the event, and writes need not store anything about it.

use std::sync::Arc;

use coracle_recipes::{
    self as recipes, EventDescription, EventDetails, barrier, election, lock, queue, semaphore,
};
use coracle_store::{Change, Event, Principal, Session, SessionId, session};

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

/// Returns the author of the event's change, unless the event may be another client's part in it. For example, the
/// client that releases a lock is the author of `released`, but not of the waiter's `acquired`.
#[must_use]
pub fn author<'a>(app: &App, change: &'a Change, event: &Event) -> Option<&'a Principal> {
    let author = change.author()?;
    let may_concern_waiter = |it: &EventDescription| {
        (WITH_OWNERS.contains(&it.family) || it.family == barrier::NAME) && WAITER_OPS.contains(&it.op)
    };
    let Some(described) = recipes::describe(event).filter(may_concern_waiter) else { return Some(author) };
    (session_of(app, described.session?)?.owner == *author).then_some(author)
}

/// Returns the details of the event at `index`. A claim or delivery without an `owner` gets its session's name.
#[must_use]
pub fn details(app: &App, change: &Change, index: usize) -> EventDetails {
    let (event, mut details) = (&change.events[index], recipes::event_details(change, index));
    if details.owner.is_none()
        && WITH_OWNERS.contains(&recipes::resource_type_name(event.key.resource_type()))
    {
        let leader =
            (event.key.resource_type() == election::RESOURCE_TYPE).then(|| election::leader_after(event));
        let named = |owner: &str| Some(Box::from(owner)).filter(|_| !owner.is_empty());
        let of_session = || named(&session_of(app, recipes::describe(event)?.session?)?.name);
        details.owner =
            leader.flatten().flatten().and_then(|leader| named(&leader.owner)).or_else(of_session);
    }
    details
}

/// Returns a session that is alive, or whose end is still in the history.
fn session_of(app: &App, id: SessionId) -> Option<Arc<Session>> {
    app.node.read(|store| {
        if let Some(alive) = store.session(id) {
            return Some(alive.clone());
        }
        let (_, _, end) = store.key_history(&session::key(id)).next()?;
        Session::decode(&end.previous.as_ref()?.value).ok().map(Arc::new)
    })
}
