//! Adds to the description of an event what its key does not show: why it happened, and whom it concerns.
//!
//! Most details are read from the event's records. A cause that leaves no trace in them, such as whether a message was
//! acknowledged or expired, is recorded with the change by [`explain`].

use coracle_store::{Cause, Change, Event, Key, Txn};

use crate::wait_queue::{self, ClaimKeyKind, ClaimTerms, Hold, WaitQueue, WaitingClaim, break_reason};
use crate::{barrier, election, lock, queue, semaphore, service};

/// Why a message was removed or became available again. The numbers are part of the disk format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum EventCause {
    Acked = 0,
    DeadLettered = 1,
    Expired = 2,
    Deleted = 3,
    Purged = 4,
    Redriven = 5,
    Nacked = 6,
    TimedOut = 7,
    SessionExpired = 8,
    SessionClosed = 9,
    /// A session or a generation of a barrier queue was broken.
    Broken = 10,
}

/// The `cause` that the API reports for each [`EventCause`], indexed by its number.
const CAUSE_NAMES: &[&str] = &[
    "acked",
    "dead_lettered",
    "expired",
    "deleted",
    "purged",
    "redriven",
    "nacked",
    "timed_out",
    "session_expired",
    "session_closed",
    "broken",
];

/// Records why this entry changes `key`. `reason` is free-form text and may be empty. See [`Txn::explain`].
pub(crate) fn explain(txn: &mut Txn<'_>, key: &Key, cause: EventCause, reason: &str) {
    txn.explain(key, cause as u8, reason);
}

/// The details of a recipe's event. Each is `None` if it does not apply or was not recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventDetails {
    /// The name of an [`EventCause`].
    pub cause: Option<&'static str>,
    /// Why a hold or a barrier was broken, or why a delivery failed.
    pub reason: Option<String>,
    /// The text with which a holder, waiter or receiver identified itself.
    pub owner: Option<Box<str>>,
    /// The status of a service instance after the event.
    pub status: Option<service::Status>,
    pub origin: Option<queue::MessageOrigin>,
}

/// Returns the details of the event at `position` in `change`.
#[must_use]
pub fn event_details(change: &Change, position: usize) -> EventDetails {
    let Some(event) = change.events.get(position) else { return EventDetails::default() };
    let mut details = EventDetails::default();
    if let Some(explanation) = change.explanation(position) {
        details.cause = CAUSE_NAMES.get(usize::from(explanation.cause)).copied();
        details.reason = Some(explanation.reason.to_string()).filter(|reason| !reason.is_empty());
    }

    match event.key.resource_type() {
        lock::RESOURCE_TYPE => add_claim::<lock::Mode>(&mut details, change, event),
        semaphore::RESOURCE_TYPE => add_claim::<semaphore::Permits>(&mut details, change, event),
        election::RESOURCE_TYPE => add_claim::<election::Candidacy>(&mut details, change, event),
        queue::RESOURCE_TYPE => {
            details.owner = queue::event_owner(event);
            details.origin = queue::event_origin(event);
        }
        barrier::RESOURCE_TYPE => details.reason = barrier::break_reason(event).map(|it| it.name().into()),
        service::RESOURCE_TYPE => {
            details.status = service::instance_change(event).and_then(|(_, _, now)| Some(now?.status()));
        }
        _ => {}
    }

    details.owner.take_if(|owner| owner.is_empty());
    details
}

fn add_claim<T: ClaimTerms>(details: &mut EventDetails, change: &Change, event: &Event) {
    let Some(record) = event.record.as_ref().or(event.previous.as_ref()) else { return };
    match WaitQueue::<T>::parse_key(&event.key) {
        Some((_, _, ClaimKeyKind::Hold(_))) => {
            details.owner = Some(wait_queue::decoded::<Hold<T>>(&record.value).owner);
            if event.cause == Cause::Broken {
                details.reason = break_reason(change, &event.key);
            }
        }
        Some((_, _, ClaimKeyKind::Wait)) => {
            details.owner = Some(wait_queue::decoded::<WaitingClaim<T>>(&record.value).owner);
        }
        Some((_, _, ClaimKeyKind::Other(_))) | None => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_causes_keep_their_names() {
        let names = [
            (EventCause::Acked, "acked"),
            (EventCause::DeadLettered, "dead_lettered"),
            (EventCause::Expired, "expired"),
            (EventCause::Deleted, "deleted"),
            (EventCause::Purged, "purged"),
            (EventCause::Redriven, "redriven"),
            (EventCause::Nacked, "nacked"),
            (EventCause::TimedOut, "timed_out"),
            (EventCause::SessionExpired, "session_expired"),
            (EventCause::SessionClosed, "session_closed"),
            (EventCause::Broken, "broken"),
        ];
        for (cause, name) in names {
            assert_eq!(CAUSE_NAMES[cause as usize], name);
        }
    }
}
