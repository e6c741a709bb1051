//! How much waits in a queue and since when: three rows, whatever the queue has.

use coracle_store::{Timestamp, View};

use super::keys::Keys;
use super::state::{Body, Head};
use super::{decoded, look};

/// The numbers of [`Statistics`](super::Statistics) that are about messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    pub ready: u64,
    blocked: u64,
    delayed: u64,
    in_flight: u64,
    held: u64,
    /// Messages that were removed with neither an acknowledgement nor a dead letter.
    pub dropped: u64,
    /// When the oldest message that is still there was sent.
    pub oldest: Option<Timestamp>,
}

impl Backlog {
    /// Messages in each state, by the word that the API has for it.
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

/// `None` where [`read`](super::read) shows no queue.
#[must_use]
pub fn backlog(view: View<'_>, queue: &str) -> Option<Backlog> {
    let keys = Keys::of_queue(view, queue);
    let is_configured = view.get(&keys.config()).is_some();
    let Some(head) = look::head(view, &keys).filter(Head::is_shown) else {
        return is_configured.then(Backlog::default);
    };
    let Head { ready, blocked, delayed, in_flight, held, dropped, .. } = head;
    let dropped = dropped.map_or(0, |dropped| dropped.count);
    let oldest = view.front(keys.bodies()).next().map(|(_, record)| decoded::<Body<'_>>(&record.value).sent);
    Some(Backlog { ready, blocked, delayed, in_flight, held, dropped, oldest })
}
