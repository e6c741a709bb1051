//! What [forwarding subscriptions](crate::topic::forwarding) need from a queue.
//!
//! They run in an entry that cannot be rejected, so they never ask the quota for space. They check before each
//! message that it is not full, and so exceed it by one message at most.

use coracle_store::{Principal, Rejection as StoreRejection, Txn, View};

use super::keys::QueueKeys;
use super::state::{DeliveryHistory, QueueHead};
use super::txn::{NewMessage, QueueTxn};
use super::{Header, Kind, Rejection, TopicSource, check_queue, read};
use crate::topic::LocatedMessage;

/// A queue without ready messages takes this many from the reserve of a full quota, so that its workers can make progress.
const MAX_MESSAGES_FROM_RESERVE: usize = 100;
/// It takes the first one even if others have used up the reserve, because only that can shrink the topics. These are
/// the limits of [`View::has_excess_below`] for that. A queue whose messages all wait must leave space for an empty one,
/// and both for the results of jobs.
const EXCESS_PERCENT_IF_NONE_READY: u64 = 50;
const EXCESS_PERCENT_IF_EMPTY: u64 = 75;

/// Why a queue cannot take a subscription's next message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeldBack {
    /// The queue has reached its `max_length`.
    QueueFull,
    /// The queue has become a barrier queue.
    WrongKind,
    /// A role of the principal that configured the subscription has reached its byte limit.
    RoleLimit,
    Quota,
}

/// The queue into which a subscription forwards.
#[derive(Clone, Copy)]
pub(crate) struct ForwardTarget<'t> {
    pub queue: &'t str,
    /// The byte limits of its roles apply.
    pub principal: &'t Principal,
}

/// Rejects a queue that a subscription cannot forward into.
pub(crate) fn check_forward_target(view: View<'_>, queue: &str) -> Result<(), StoreRejection> {
    check_queue(queue)?;
    if read::configured(view, &QueueKeys::new(queue)).is_some_and(|config| config.kind == Kind::Barrier) {
        return Err(Rejection::WrongKind(Kind::Barrier, "forward_to".into()).into());
    }
    Ok(())
}

impl ForwardTarget<'_> {
    /// Returns how many messages the queue can take at most, or why it takes none.
    pub fn room(self, view: View<'_>) -> Result<u64, HeldBack> {
        let keys = QueueKeys::new(self.queue);
        let config = read::config(view, &keys, self.queue);
        if config.kind == Kind::Barrier {
            return Err(HeldBack::WrongKind);
        }

        let head = read::head(view, &keys).unwrap_or_default();
        let room = config.max_length.map_or(u64::MAX, |most| most.saturating_sub(head.length()));
        if room == 0 {
            return Err(HeldBack::QueueFull);
        }

        self.check_space(view, &head, false)?;
        Ok(room)
    }

    /// Adds the first of these messages, as many as fit. Returns their number.
    pub fn add(self, txn: &mut Txn<'_>, messages: &[LocatedMessage]) -> usize {
        if messages.is_empty() {
            return 0;
        }
        let mut queue_txn = QueueTxn::open(txn, self.queue);
        let had_none_ready = queue_txn.head.ready == 0;

        let mut added = 0;
        for message in messages {
            let length = queue_txn.head.length();
            let may_use_reserve = had_none_ready && added < MAX_MESSAGES_FROM_RESERVE;

            if queue_txn.config.max_length.is_some_and(|most| length >= most)
                || self.check_space(queue_txn.txn.view(), &queue_txn.head, may_use_reserve).is_err()
            {
                break;
            }

            let (id, body) = queue_txn.write_body(draft_of(message), None);
            queue_txn.make_ready(id, &body, &DeliveryHistory::default());
            added += 1;
        }

        if added > 0 {
            queue_txn.finish();
        }
        added
    }

    fn check_space(self, view: View<'_>, head: &QueueHead, may_use_reserve: bool) -> Result<(), HeldBack> {
        if view.is_at_byte_limit(self.principal) {
            return Err(HeldBack::RoleLimit);
        }

        let fits = if head.length() == 0 {
            view.has_excess_below(EXCESS_PERCENT_IF_EMPTY)
        } else if head.ready == 0 {
            view.has_excess_below(EXCESS_PERCENT_IF_NONE_READY)
        } else if may_use_reserve {
            view.has_reserve_for_messaging()
        } else {
            view.is_below_quota()
        };
        if fits { Ok(()) } else { Err(HeldBack::Quota) }
    }
}

fn draft_of(found: &LocatedMessage) -> NewMessage<'_> {
    let LocatedMessage { topic, position, content_type, message } = found;
    let header = |(name, value): &(Box<str>, Box<str>)| Header { name: name.clone(), value: value.clone() };
    NewMessage {
        group: message.key.as_deref(),
        expires: message.expires,
        source: Some(TopicSource { topic: Box::from(&**topic), seq: position.seq }),
        ..NewMessage::plain(&message.body, content_type.clone(), message.headers.iter().map(header).collect())
    }
}
