//! Stores what each feed waits for. A *feed* is the subscriptions of one queue that are behind.
//!
//! The feeds that wait for the same thing are adjacent, so one check covers them all. A queue tells its own feed when it
//! may have room again.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `q` queue | [`Feed`] | |
//! | `p` wait, revision, queue | [`Feed`] | Those that have waited longest come first |
//! | `B` position, queue | [`Feed`] | Those that a role holds back for that message |

use std::collections::BTreeSet;
use std::iter;

use coracle_store::invariants::check_equal;
use coracle_store::{Cause, Key, Millis, Revision, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use super::behind;
use crate::encoded;
use crate::invariants::Checked;
use crate::queue::{self, HeldBack, Obstacle, Occupancy};
use crate::topic::RESOURCE_TYPE;
use crate::topic::log::{decoded, global_key, put};
use crate::topic::position::MessagePosition;

const BY_QUEUE: u8 = b'q';
const BY_WAIT: u8 = b'p';
const BY_BLOCKER: u8 = b'B';
/// More feeds than can have a turn in one entry.
const MAX_LISTED: usize = 512;
/// For how long after its publication retention leaves a message that waits for a write rate.
pub(super) const PACING_GRACE: Millis = Millis(30_000);

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Feed {
    #[n(0)]
    pub queue: Box<str>,
    #[n(1)]
    pub wait: Wait,
    #[n(2)]
    since: Revision,
    /// The message whose removal also ends the wait.
    #[n(3)]
    blocker: Option<MessagePosition>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum Wait {
    /// Only for a round with time to spare.
    #[n(0)]
    Turn,
    /// For the queue to get shorter, or to be reconfigured. Contains the size of a value that its `max_bytes` has refused.
    #[n(1)]
    Queue(#[n(0)] Option<u64>),
    /// For the quota to have space for such a queue, or the allowance for one of that size. The size is rounded up to a
    /// power of two, so that there are few different waits.
    #[n(2)]
    Quota(#[n(0)] Occupancy, #[n(1)] u64),
    /// For a role to be within its limits again.
    #[n(3)]
    Role(#[n(0)] Box<str>),
}

impl Wait {
    /// `size` is that of the queue with the message that it has refused.
    pub fn of(obstacle: Obstacle, size: u64) -> Self {
        match obstacle {
            Obstacle::Full(bytes) => Self::Queue(bytes),
            Obstacle::WrongKind => Self::Queue(None),
            Obstacle::Quota(occupancy) => Self::Quota(occupancy, size.next_power_of_two()),
        }
    }

    /// Returns why the queue would still refuse the message that caused this wait.
    pub fn obstacle(&self, view: View<'_>, queue: &str) -> Option<Obstacle> {
        queue::obstacle(view, queue, if let Self::Queue(Some(bytes)) = self { *bytes } else { 0 })
    }

    pub fn is_over(&self, view: View<'_>) -> bool {
        self.end(view).is_some_and(|at| at <= view.now())
    }

    /// Returns when the wait ends if nothing else changes.
    pub fn end(&self, view: View<'_>) -> Option<Timestamp> {
        match self {
            Self::Turn => Some(view.now()),
            Self::Queue(_) => None,
            Self::Quota(occupancy, size) => {
                (occupancy.has_space(view) || queue::has_allowance_for(view, *size)).then(|| view.now())
            }
            // A backlog in its topics can fill a role's byte limit by itself, and only forwarding drains it.
            Self::Role(role) => view.role_may_write_at(
                role,
                view.level().forwards_despite_topic_bytes().then_some(RESOURCE_TYPE),
            ),
        }
    }

    fn prefix(&self) -> Key {
        let kind = if let Self::Queue(_) = self { &Self::Queue(None) } else { self };
        global_key(BY_WAIT, &encoded(kind))
    }
}

impl Feed {
    /// Returns `None` if no subscription of the queue is behind.
    pub fn read(view: View<'_>, queue: &str) -> Option<Self> {
        view.get(&global_key(BY_QUEUE, queue.as_bytes())).map(|record| decoded(&record.value))
    }

    /// Puts a feed behind the others with that wait, or deletes it.
    pub fn set_wait(txn: &mut Txn<'_>, queue: &str, wait: Option<Wait>, blocker: Option<MessagePosition>) {
        let key = global_key(BY_QUEUE, queue.as_bytes());
        if let Some(record) = txn.take(&key, Cause::Command) {
            for key in decoded::<Self>(&record.value).index_keys() {
                txn.delete(&key, Cause::Command);
            }
        }

        if let Some(wait) = wait {
            let feed = Self { queue: queue.into(), wait, since: txn.revision(), blocker };
            for key in iter::once(key).chain(feed.index_keys()) {
                put(txn, key, &feed);
            }
        }
    }

    /// Gives a feed a turn, in which it finds out what it has to wait for.
    pub fn request_turn(txn: &mut Txn<'_>, queue: &str) {
        if Self::read(txn.view(), queue).is_none_or(|feed| feed.wait != Wait::Turn) {
            Self::set_wait(txn, queue, Some(Wait::Turn), None);
        }
    }

    pub fn held_back(&self, view: View<'_>) -> Option<HeldBack> {
        match self.wait {
            Wait::Role(_) => Some(HeldBack::RoleLimit),
            Wait::Turn | Wait::Queue(_) | Wait::Quota(..) => {
                self.wait.obstacle(view, &self.queue).map(Into::into)
            }
        }
    }

    /// Whether retention must leave a message that the feed has yet to forward. A subscriber's own limits must not
    /// suspend the retention of other people's topics, but its write rate may spread a burst over some time.
    pub fn may_await(&self, view: View<'_>, is_recent: bool) -> bool {
        match self.wait {
            Wait::Turn | Wait::Quota(..) => true,
            Wait::Queue(_) => false,
            Wait::Role(_) => is_recent && self.wait.end(view).is_some(),
        }
    }

    fn index_keys(&self) -> impl Iterator<Item = Key> + use<> {
        let queue = self.queue.as_bytes();
        let by_wait = self.wait.prefix().extended(&[&self.since.0.to_be_bytes(), queue]);
        iter::once(by_wait).chain(self.blocker.map(|position| blocked_by(position).extended(&[queue])))
    }
}

fn blocked_by(position: MessagePosition) -> Key {
    global_key(BY_BLOCKER, &position.bytes())
}

/// Gives a turn to each feed that a role holds back for this message.
pub(in crate::topic) fn on_message_removed(txn: &mut Txn<'_>, position: MessagePosition) {
    let records = txn.view().forward_from_prefix(blocked_by(position));
    let feeds: Vec<Feed> = records.map(|(_, record)| decoded(&record.value)).collect();
    for feed in feeds {
        Feed::request_turn(txn, &feed.queue);
    }
}

/// Tells a queue's feed, if it has one, that the queue may take a message that it has refused.
pub(crate) fn on_queue_changed(txn: &mut Txn<'_>, queue: &str) {
    if Feed::read(txn.view(), queue).is_some_and(|feed| matches!(feed.wait, Wait::Queue(_) | Wait::Quota(..)))
    {
        Feed::set_wait(txn, queue, Some(Wait::Turn), None);
    }
}

/// Returns when the wait of some feed ends.
pub(super) fn due(view: View<'_>) -> Option<Timestamp> {
    waits(view).filter_map(|wait| wait.end(view)).min()
}

/// Lists the queues whose feeds can have a turn, those that have waited longest first.
pub(super) fn ready(view: View<'_>) -> Vec<Box<str>> {
    let of = |wait: Wait| view.forward_from_prefix(wait.prefix()).take(MAX_LISTED);
    let records = waits(view).filter(|wait| wait.is_over(view)).flat_map(of);

    let mut feeds: Vec<Feed> = records.map(|(_, record)| decoded(&record.value)).collect();
    feeds.sort_by_key(|feed| feed.since);
    feeds.into_iter().map(|feed| feed.queue).collect()
}

/// Returns each thing that some feed waits for.
fn waits(view: View<'_>) -> impl Iterator<Item = Wait> {
    let all = global_key(BY_WAIT, &[]);
    let first_from = move |start: &Key| {
        let (key, record) = view.seek(start).next()?;
        key.as_bytes().starts_with(all.as_bytes()).then(|| decoded::<Feed>(&record.value).wait)
    };

    let first = first_from(&global_key(BY_WAIT, &[]));
    iter::successors(first, move |wait| first_from(&Key::after_prefix(wait.prefix().as_bytes())?))
}

/// Checks that each subscription that is behind has a feed, and that no feed waits for a queue that has room.
pub(crate) fn check_invariants(view: View<'_>) -> Checked {
    let records = view.forward_from_prefix(global_key(BY_WAIT, &[]));
    let feeds: Vec<Feed> = records.map(|(_, record)| decoded(&record.value)).collect();
    let queues: BTreeSet<_> = feeds.iter().map(|feed| feed.queue.clone()).collect();
    check_equal("the queues with a feed", &queues, &behind::queues(view).collect())?;

    let is_stuck = |feed: &&Feed| {
        matches!(feed.wait, Wait::Queue(_) | Wait::Quota(..))
            && !feed.wait.is_over(view)
            && feed.wait.obstacle(view, &feed.queue).is_none()
    };
    check_equal("the feed that waits in vain", &feeds.iter().find(is_stuck), &None)
}
