//! Finds the position that a session has kept in a queue's wait queue, so that its next receive continues there.

use coracle_store::{Key, SessionId, View};

use super::decoded;
use super::keys::{QueueKeys, Ticket};
use super::operation::Receive;
use super::state::{Assignment, QueueReceiveOptions, ReceiverRecord};

/// A position of a session among the receivers of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeptPosition {
    pub ticket: Ticket,
    /// Whether the position delivers what the new receive asks for. It may deliver fewer messages at once.
    pub is_suitable: bool,
}

/// Returns the session's earliest position. One with uncollected messages comes first.
#[must_use]
pub fn kept_position(view: View<'_>, request: &Receive, session: SessionId) -> Option<KeptPosition> {
    let keys = QueueKeys::new(&request.queue);
    let first = |prefix: Key| {
        let key = view.attached_under(session, prefix.as_bytes()).next()?;
        Some((Ticket::from_bytes(&key.as_bytes()[prefix.as_bytes().len()..])?, view.get(key)?))
    };
    let (ticket, receiver) = if let Some((ticket, record)) = first(keys.assignments()) {
        (ticket, decoded::<Assignment>(&record.value).waiter)
    } else {
        let (ticket, record) = first(keys.waiters())?;
        (ticket, decoded::<ReceiverRecord>(&record.value))
    };
    let kept = receiver.terms;
    let wanted = request.terms;
    let is_suitable = kept.max <= wanted.max
        && QueueReceiveOptions { max: wanted.max, node: wanted.node, ..kept } == wanted
        && (receiver.owner.is_none() || receiver.owner == request.owner);
    Some(KeptPosition { ticket, is_suitable })
}
