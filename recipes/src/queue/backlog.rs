//! Reads a queue's depth and the age of its messages. This costs a few lookups, regardless of the queue's size.

use coracle_store::{Key, Revision, Timestamp, View};

use super::keys::{MessageId, QueueKeys};
use super::state::{MessageBody, QueueHead};
use super::{
    MessageQuery, MessageStateKind, Throttle, Totals, decoded, flow, groups, positions, progress, read,
};

/// The message counts of [`Statistics`](super::Statistics).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    pub ready: u64,
    blocked: u64,
    delayed: u64,
    in_flight: u64,
    held: u64,
    /// The number of messages that were removed without being acknowledged or dead-lettered.
    pub dropped: u64,
    /// When the oldest remaining message was sent.
    pub oldest: Option<Timestamp>,
    /// Why the ready messages are not being delivered. `None` if there are none.
    pub throttle: Option<Throttle>,
    pub totals: Option<Totals>,
}

impl Backlog {
    /// Returns the number of messages in each state, with the state's name in the API.
    #[must_use]
    pub fn states(&self) -> [(&'static str, u64); 5] {
        [
            ("ready", self.ready),
            ("blocked", self.blocked),
            ("delayed", self.delayed),
            ("in_flight", self.in_flight),
            ("held", self.held),
        ]
    }
}

/// Reads a queue's backlog. Returns `None` in the same cases as [`read`](super::read()).
#[must_use]
pub fn backlog(view: View<'_>, queue: &str) -> Option<Backlog> {
    let keys = QueueKeys::current(view, queue);
    let config = read::configured(view, &keys);
    let Some(head) = read::head(view, &keys).filter(|head| config.is_some() || head.is_visible()) else {
        return config.map(|_| Backlog::default());
    };
    let throttle =
        config.and_then(|config| flow::throttle(&config, &head, view.now())).filter(|_| head.ready > 0);
    let QueueHead { ready, blocked, delayed, in_flight, held, dropped, totals, .. } = head;
    let dropped = dropped.map_or(0, |dropped| dropped.count);
    let oldest = view
        .forward_from_prefix(keys.bodies())
        .next()
        .map(|(_, record)| decoded::<MessageBody<'_>>(&record.value).sent);
    Some(Backlog { ready, blocked, delayed, in_flight, held, dropped, oldest, throttle, totals })
}

/// How long a message has been ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadyAge {
    /// When the message was sent, or its generation was released. A delay or a retry may have made it ready later.
    pub since: Timestamp,
    /// The revision at which it last became ready.
    pub revision: Revision,
}

/// Returns the ages of the messages that have probably been ready the longest: the next to be delivered, and the oldest
/// if it is ready. These differ if a queue has priorities or is fair. Dead letters are left out.
#[must_use]
pub fn longest_ready(view: View<'_>, queue: &str) -> Vec<ReadyAge> {
    let keys = QueueKeys::current(view, queue);
    let query = MessageQuery { state: Some(MessageStateKind::Ready), after: None, limit: 1 };
    let next = positions(view, queue, &query).pop().map(|position| keys.all_ready().extended(&[&position]));

    let barrier = progress(view, queue);
    let oldest = || {
        let (key, record) = view.forward_from_prefix(keys.bodies()).next()?;
        let id = MessageId::from_end(key.as_bytes())?;
        Some(keys.ready(groups::position_if_ready(view, &keys, id, &decoded(&record.value))))
    };
    // The oldest item of a barrier queue may still be held.
    let oldest = if barrier.is_none() { oldest() } else { None };

    let released = barrier.and_then(|barrier| Some(barrier.draining?.released?.at));
    let age = |key: Key| {
        let body = view.get(&keys.body(MessageId::from_end(key.as_bytes())?))?;
        let MessageBody { sent, death: None, .. } = decoded(&body.value) else { return None };
        Some(ReadyAge {
            since: released.map_or(sent, |at| at.max(sent)),
            revision: view.get(&key)?.mod_revision,
        })
    };

    next.into_iter().chain(oldest).filter_map(age).collect()
}
