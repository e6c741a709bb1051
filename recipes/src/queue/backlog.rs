//! Reads a queue's depth and the age of its oldest message. This costs three lookups, regardless of the queue's size.

use coracle_store::{Timestamp, View};

use super::keys::QueueKeys;
use super::state::{MessageBody, QueueHead};
use super::{Throttle, decoded, flow, read};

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
    let Some(head) = read::head(view, &keys).filter(QueueHead::is_visible) else {
        return config.map(|_| Backlog::default());
    };
    let throttle =
        config.and_then(|config| flow::throttle(&config, &head, view.now())).filter(|_| head.ready > 0);
    let QueueHead { ready, blocked, delayed, in_flight, held, dropped, .. } = head;
    let dropped = dropped.map_or(0, |dropped| dropped.count);
    let oldest = view
        .forward_from_prefix(keys.bodies())
        .next()
        .map(|(_, record)| decoded::<MessageBody<'_>>(&record.value).sent);
    Some(Backlog { ready, blocked, delayed, in_flight, held, dropped, oldest, throttle })
}
