//! The table of subjects. Each row configures some resources, and lists the steps of a client's script.
//!
//! A script need not consume what it sends, because every cell ends by draining its consumers.

use coracle_recipes::queue::barrier::{BarrierQueueConfig, DeliveryMode};
use coracle_recipes::queue::{Backoff, Config, Kind};
use coracle_recipes::topic::{Retention, SubscriptionName};
use coracle_store::Millis;

#[allow(clippy::wildcard_imports, reason = "the scripts use every step")]
use super::steps::*;

pub const QUEUE: &str = "jobs";
pub const BARRIER: &str = "phase";
pub const TOPICS: [&str; 2] = ["orders.paid", "orders.sent"];
/// Longer than any disturbance, so that a delivery times out only if its client never got it.
pub const VISIBILITY: Millis = Millis(10_000);

/// The resources under test, and what a client does with them.
#[allow(clippy::struct_excessive_bools, reason = "each is an independent column of the table")]
pub struct Subject {
    pub name: &'static str,
    pub queue: Option<QueueKind>,
    pub max_length: Option<u64>,
    pub dedups_while_waiting: bool,
    /// If there is a queue, they forward into it. The script receives from the first.
    pub subscriptions: &'static [Subscription],
    /// The retention of each topic.
    pub max_messages: Option<u64>,
    pub max_per_key: Option<u64>,
    /// The subscriptions start without forwarding, and the script changes that. Its messages have no keys.
    pub switches: bool,
    /// The subscriptions are created by a team with a byte limit.
    pub has_role: bool,
    pub fails_at_level_11: bool,
    pub acks_on_delivery: bool,
    pub has_double_barrier: bool,
    pub steps: &'static [Step],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum QueueKind {
    Fifo,
    Priority,
    /// It releases a generation once that has the items `a` and `b`.
    Barrier(DeliveryMode),
}

pub struct Subscription {
    pub name: &'static str,
    pub subject: &'static str,
    /// Whether it selects only the keys that start with `mine.`.
    pub has_filter: bool,
}

const NOTHING: Subject = Subject {
    name: "",
    queue: None,
    max_length: None,
    dedups_while_waiting: false,
    subscriptions: &[],
    max_messages: None,
    max_per_key: None,
    switches: false,
    has_role: false,
    fails_at_level_11: false,
    acks_on_delivery: false,
    has_double_barrier: false,
    steps: &[],
};
const FIFO: Subject = Subject { queue: Some(QueueKind::Fifo), ..NOTHING };
const PLAIN: Subject = Subject {
    subscriptions: &[BILLING],
    steps: &[PUBLISH, RECEIVE, RETRY, RECEIVE, ACK, PUBLISH_OTHER_KEYS, RECEIVE, FAIL],
    ..NOTHING
};
const FORWARDING: Subject = Subject {
    subscriptions: &[BILLING],
    steps: &[PUBLISH, PUBLISH_OTHER_TOPIC, PUBLISH_OTHER_KEYS, RECEIVE, FAIL, REDRIVE, RECEIVE, ACK],
    ..FIFO
};

const BILLING: Subscription = Subscription { name: "billing", subject: TOPICS[0], has_filter: false };
const SHIPPING: Subscription = Subscription { name: "shipping", subject: TOPICS[1], has_filter: false };
const AUDIT: Subscription = Subscription { name: "audit", subject: "orders.>", has_filter: false };

/// Two rounds with the same item IDs. The first fails, and is redriven while the second is filling.
const TWO_ROUNDS: &[Step] =
    &[OPEN_ROUND, CLOSE_ROUND, RECEIVE, FAIL, RESEND_ITEM, OPEN_ROUND, REDRIVE, CLOSE_ROUND, RECEIVE, ACK];

const fn barrier_queue(name: &'static str, delivery: DeliveryMode, steps: &'static [Step]) -> Subject {
    Subject { name, queue: Some(QueueKind::Barrier(delivery)), steps, ..NOTHING }
}

pub static ALL: &[Subject] = &[
    Subject {
        name: "queue with groups",
        steps: &[SEND_GROUP, RECEIVE, RETRY, RECEIVE, FAIL, REDRIVE, RECEIVE, ACK],
        ..FIFO
    },
    Subject {
        name: "queue with dedup window",
        steps: &[SEND_WITH_ID, SEND_WITH_ID, RECEIVE, CANCEL, RETRY, CANCEL, SEND_WITH_ID, REPLACE],
        ..FIFO
    },
    Subject {
        name: "queue with dedup while waiting",
        dedups_while_waiting: true,
        steps: &[SEND_WITH_ID, RECEIVE, POSTPONE, SEND_WITH_ID, SEND_WITH_ID, CANCEL],
        ..FIFO
    },
    Subject {
        name: "queue with combined sends",
        steps: &[SEND_COMBINED, RECEIVE, ACK, SEND_COMBINED],
        ..FIFO
    },
    Subject { name: "at-most-once queue", acks_on_delivery: true, steps: &[SEND, RECEIVE], ..FIFO },
    Subject {
        name: "queue with acks in receives",
        steps: &[SEND, RECEIVE, SEND, RECEIVE_WITH_ACKS, ACK],
        ..FIFO
    },
    Subject { name: "queue with kept position", steps: &[ABANDON_POSITION, ACK], ..FIFO },
    Subject {
        name: "priority queue",
        queue: Some(QueueKind::Priority),
        steps: &[SEND, SEND_URGENT, RECEIVE, FAIL, REDRIVE, RECEIVE, ACK],
        ..NOTHING
    },
    barrier_queue("work barrier queue", DeliveryMode::Work, TWO_ROUNDS),
    barrier_queue("batch barrier queue", DeliveryMode::Batch, TWO_ROUNDS),
    barrier_queue(
        "self barrier queue",
        DeliveryMode::Own,
        &[OPEN_ROUND, CLOSE_ROUND, RECEIVE, ACK, RESEND_ITEM, OPEN_ROUND, CLOSE_ROUND],
    ),
    barrier_queue(
        "broadcast barrier queue",
        DeliveryMode::Broadcast,
        &[OPEN_ROUND, CLOSE_ROUND, RECEIVE, RESEND_ITEM, OPEN_ROUND, CLOSE_ROUND],
    ),
    Subject { name: "plain subscription", ..PLAIN },
    Subject {
        name: "filtered subscription",
        subscriptions: &[Subscription { has_filter: true, ..BILLING }],
        max_messages: Some(100),
        steps: &[PUBLISH, RECEIVE, ACK, PUBLISH_OTHER_KEYS, PUBLISH, RECEIVE, RETRY],
        ..PLAIN
    },
    Subject {
        name: "pattern beside another group",
        subscriptions: &[AUDIT, BILLING],
        steps: &[PUBLISH, PUBLISH_OTHER_TOPIC, FAIL_IN_OTHER_GROUP, RECEIVE, RETRY, RECEIVE, ACK],
        ..PLAIN
    },
    Subject {
        name: "at-most-once subscription",
        acks_on_delivery: true,
        steps: &[PUBLISH, RECEIVE],
        ..PLAIN
    },
    Subject {
        name: "waiting subscriber",
        steps: &[PUBLISH, RECEIVE, ACK, WAIT_IN_VAIN, WAIT_FOR_PUBLISH, ACK],
        ..PLAIN
    },
    Subject {
        name: "subscription with acks in receives",
        steps: &[PUBLISH, RECEIVE, PUBLISH, RECEIVE_WITH_ACKS, ACK],
        ..PLAIN
    },
    Subject {
        name: "subscription with unread dead letters",
        fails_at_level_11: true,
        steps: &[PUBLISH, RECEIVE, FAIL, EXPIRE_DEAD_LETTERS],
        ..PLAIN
    },
    Subject { name: "forwarding of a topic", ..FORWARDING },
    Subject {
        name: "forwarding of a filtered pattern",
        subscriptions: &[Subscription { has_filter: true, ..AUDIT }],
        ..FORWARDING
    },
    Subject {
        name: "forwarding into a short queue",
        max_length: Some(4),
        steps: &[PUBLISH, PUBLISH, RECEIVE, FAIL, RECEIVE, ACK],
        ..FORWARDING
    },
    Subject {
        name: "forwarding with short retention",
        subscriptions: &[AUDIT],
        max_messages: Some(20),
        steps: &[PUBLISH, PUBLISH_OTHER_TOPIC, RECEIVE, ACK],
        ..FORWARDING
    },
    Subject {
        name: "forwarding of two topics",
        subscriptions: &[BILLING, SHIPPING],
        fails_at_level_11: true,
        steps: &[PUBLISH_ALTERNATELY, RECEIVE, ACK],
        ..FORWARDING
    },
    Subject {
        name: "forwarding with a replay",
        subscriptions: &[BILLING, SHIPPING],
        steps: &[PUBLISH, PUBLISH_OTHER_TOPIC, SEEK, EXPIRE_OTHER_TOPIC, RECEIVE, ACK],
        fails_at_level_11: true,
        ..FORWARDING
    },
    Subject {
        name: "overlapping forwarding into a short queue",
        subscriptions: &[BILLING, AUDIT],
        max_length: Some(4),
        fails_at_level_11: true,
        steps: &[PUBLISH, PUBLISH_OTHER_TOPIC, PUBLISH_OTHER_KEYS, RECEIVE, ACK],
        ..FORWARDING
    },
    Subject {
        name: "forwarding of a table",
        max_length: Some(2),
        max_per_key: Some(1),
        fails_at_level_11: true,
        steps: &[PUBLISH, PUBLISH, RECEIVE, PUBLISH, ACK],
        ..FORWARDING
    },
    Subject {
        name: "forwarding with a role",
        has_role: true,
        fails_at_level_11: true,
        steps: &[PUBLISH, REVOKE_TOKEN, PUBLISH, PUBLISH, PUBLISH, RECEIVE],
        ..FORWARDING
    },
    Subject {
        name: "forwarding that starts",
        switches: true,
        steps: &[PUBLISH, RECEIVE, TIME_OUT, RECEIVE, TIME_OUT, START_FORWARDING, RECEIVE, ACK],
        ..FORWARDING
    },
    Subject {
        name: "forwarding that stops",
        switches: true,
        steps: &[START_FORWARDING, PUBLISH, RECEIVE, ACK, STOP_FORWARDING, PUBLISH, RECEIVE, ACK],
        ..FORWARDING
    },
    Subject {
        name: "double barrier",
        has_double_barrier: true,
        steps: &[ENTER_FIRST, ENTER_SECOND, LEAVE_FAILED, LEAVE_STRICTLY],
        ..NOTHING
    },
    Subject { name: "keys with deadlines", steps: &[PUT_KEYS, RENEW_KEYS, RENEW_OVERDUE_KEYS], ..NOTHING },
];

impl Subject {
    /// The delivery mode, if the subject has a barrier queue.
    pub fn delivery(&self) -> Option<DeliveryMode> {
        if let Some(QueueKind::Barrier(delivery)) = self.queue { Some(delivery) } else { None }
    }

    pub fn forwards(&self) -> bool {
        self.queue.is_some() && !self.subscriptions.is_empty()
    }

    /// Whether its settings remove messages that nobody has consumed. Each broadcast replaces the previous one.
    pub fn removes_messages(&self) -> bool {
        self.max_messages.or(self.max_per_key).is_some() || self.delivery() == Some(DeliveryMode::Broadcast)
    }

    /// Whether its own limits can hold forwarding back, so that retention does not wait for it.
    pub fn can_lose_forwarded(&self) -> bool {
        self.max_length.is_some() || self.has_role || self.switches
    }

    /// The name under which the ledger knows the consumer of a subscription's messages.
    pub fn consumer_of(&self, subscription: &Subscription) -> &'static str {
        if self.forwards() { QUEUE } else { subscription.name }
    }

    pub fn queue_config(&self) -> Config {
        let barrier = self.delivery().map(|delivery| BarrierQueueConfig {
            contains: vec!["a".into(), "b".into()],
            delivery,
            ..BarrierQueueConfig::default()
        });
        let kind = match self.queue {
            Some(QueueKind::Barrier(_)) => Kind::Barrier,
            Some(QueueKind::Priority) => Kind::Priority,
            Some(QueueKind::Fifo) | None => Kind::Fifo,
        };
        let retry = Some(Backoff { min: Millis(500), max: Millis(500), factor: 1 });
        Config {
            kind,
            barrier,
            retry,
            visibility: VISIBILITY,
            max_length: self.max_length,
            ..Config::default()
        }
    }

    pub fn retention(&self) -> Retention {
        Retention { max_messages: self.max_messages, max_per_key: self.max_per_key, ..Retention::default() }
    }
}

impl Subscription {
    pub fn full_name(&self) -> SubscriptionName {
        SubscriptionName { subject: self.subject.into(), name: self.name.into() }
    }

    pub fn is_pattern(&self) -> bool {
        !TOPICS.contains(&self.subject)
    }

    pub fn matches(&self, topic: &str, key: &str) -> bool {
        (self.is_pattern() || self.subject == topic) && (!self.has_filter || key.starts_with("mine."))
    }
}
