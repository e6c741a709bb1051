//! What [forwarding subscriptions](crate::topic::forwarding) need from a queue.
//!
//! They run in an entry that cannot be rejected, so they never ask the quota for space. They check before each
//! message that it is not full, and so exceed it by one message at most.

use coracle_store::{Principal, Rejection as StoreRejection, Txn, View};
use minicbor::{Decode, Encode};

use super::keys::QueueKeys;
use super::state::{DeliveryHistory, QueueHead};
use super::txn::{NewMessage, QueueTxn};
use super::{Config, Header, Kind, Rejection, TopicSource, check_queue, read, size};
use crate::topic::{LocatedMessage, forwarding};

/// A queue without ready messages takes this many from the reserve of a full quota, so that its workers can make progress.
const MAX_MESSAGES_FROM_RESERVE: usize = 100;
/// It takes the first one even if others have used up the reserve, because only that can shrink the topics. These are
/// the limits of [`View::has_excess_below`] for that. A queue whose messages all wait must leave space for an empty one,
/// and both for the results of jobs.
const EXCESS_PERCENT_IF_NONE_READY: u64 = 50;
const EXCESS_PERCENT_IF_EMPTY: u64 = 75;
/// A queue that is short enough for the allowance goes on when such queues have stopped, perhaps full of dead letters.
const EXCESS_PERCENT_IF_SHORT: u64 = 90;

/// Why a queue cannot take a subscription's next message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeldBack {
    /// The queue has reached its `max_length` or `max_bytes`.
    QueueFull,
    /// The queue has become a barrier queue.
    WrongKind,
    /// A role of the principal that configured the subscription has reached its byte limit or its write rate.
    RoleLimit,
    Quota,
    /// Those roles may no longer read the topics or write the queue.
    Denied,
}

/// Why a queue takes no forwarded message, whoever forwards it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// Contains the size of the value, if that is what does not fit.
    Full(Option<u64>),
    WrongKind,
    Quota(Occupancy),
}

/// What a queue holds. That decides how far beyond the quota it can take a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Occupancy {
    #[n(0)]
    Empty,
    #[n(1)]
    NoneReady,
    #[n(2)]
    Ready,
}

/// Adds one batch of forwarded messages to a queue.
pub(crate) struct ForwardWriter<'t, 'a> {
    queue_txn: QueueTxn<'t, 'a>,
    had_none_ready: bool,
    added: usize,
}

/// At feature level 11, the queue into which a subscription forwards.
#[derive(Clone, Copy)]
pub(crate) struct ForwardTarget<'t> {
    pub queue: &'t str,
    /// The byte limits of its roles apply.
    pub principal: &'t Principal,
}

impl From<Obstacle> for HeldBack {
    fn from(obstacle: Obstacle) -> Self {
        match obstacle {
            Obstacle::Full(_) => Self::QueueFull,
            Obstacle::WrongKind => Self::WrongKind,
            Obstacle::Quota(_) => Self::Quota,
        }
    }
}

impl Occupancy {
    fn of(head: &QueueHead) -> Self {
        match head.ready {
            0 if head.length() == 0 => Self::Empty,
            0 => Self::NoneReady,
            _ => Self::Ready,
        }
    }

    pub fn has_space(self, view: View<'_>) -> bool {
        match self {
            Self::Empty => view.has_excess_below(EXCESS_PERCENT_IF_EMPTY),
            Self::NoneReady => view.has_excess_below(EXCESS_PERCENT_IF_NONE_READY),
            Self::Ready => view.is_below_quota(),
        }
    }
}

/// Returns whether the allowance would take a message that brings a queue to this size.
pub(crate) fn has_allowance_for(view: View<'_>, size: u64) -> bool {
    view.has_excess_below(EXCESS_PERCENT_IF_SHORT) && view.fits_allowance(size)
}

/// Rejects a queue that a subscription cannot forward into.
pub(crate) fn check_forward_target(view: View<'_>, queue: &str) -> Result<(), StoreRejection> {
    check_queue(queue)?;
    if read::configured(view, &QueueKeys::new(queue)).is_some_and(|config| config.kind == Kind::Barrier) {
        return Err(Rejection::WrongKind(Kind::Barrier, "forward_to".into()).into());
    }
    Ok(())
}

/// Returns why a queue would not take the first message of a batch, whose value has this many bytes.
pub(crate) fn obstacle(view: View<'_>, queue: &str, bytes: u64) -> Option<Obstacle> {
    let keys = QueueKeys::new(queue);
    let head = read::head(view, &keys).unwrap_or_default();
    check_room(view, &read::config(view, &keys, queue), &head, bytes).err()
}

fn check_room(view: View<'_>, config: &Config, head: &QueueHead, bytes: u64) -> Result<(), Obstacle> {
    if config.kind == Kind::Barrier {
        return Err(Obstacle::WrongKind);
    }
    if config.max_length.is_some_and(|most| head.length() >= most) {
        return Err(Obstacle::Full(None));
    }
    // An empty queue takes a message of any size, or that one would hold back all others for ever.
    if head.length() > 0 && config.max_bytes.is_some_and(|most| head.bytes + bytes > most) {
        return Err(Obstacle::Full(Some(bytes)));
    }

    let occupancy = Occupancy::of(head);
    if occupancy.has_space(view) { Ok(()) } else { Err(Obstacle::Quota(occupancy)) }
}

impl<'t, 'a> ForwardWriter<'t, 'a> {
    pub fn open(txn: &'t mut Txn<'a>, queue: &str) -> Self {
        let queue_txn = QueueTxn::open(txn, queue);
        Self { had_none_ready: queue_txn.head.ready == 0, queue_txn, added: 0 }
    }

    pub fn txn(&mut self) -> &mut Txn<'a> {
        self.queue_txn.txn
    }

    /// Checks that the queue takes another message.
    pub fn check(&self, found: &LocatedMessage) -> Result<(), Obstacle> {
        let QueueTxn { txn, config, head, .. } = &self.queue_txn;
        let may_use_reserve = self.had_none_ready && self.added < MAX_MESSAGES_FROM_RESERVE;
        match check_room(txn.view(), config, head, found.message.body.len() as u64) {
            Err(Obstacle::Quota(Occupancy::Ready))
                if may_use_reserve && txn.view().has_reserve_for_messaging() =>
            {
                Ok(())
            }
            Err(Obstacle::Quota(_)) if self.uses_allowance(found) => Ok(()),
            checked => checked,
        }
    }

    /// Whether the quota is full, and a send of this message would get space from the allowance.
    fn uses_allowance(&self, found: &LocatedMessage) -> bool {
        let txn = &self.queue_txn.txn;
        !txn.view().is_below_quota()
            && txn.view().has_excess_below(EXCESS_PERCENT_IF_SHORT)
            && txn.fits_allowance(|_| self.size_with(found))
    }

    /// Returns the size by which the allowance judges the queue with this message.
    pub fn size_with(&self, found: &LocatedMessage) -> u64 {
        let QueueTxn { txn, keys, config, head, .. } = &self.queue_txn;
        size::backlog_size(txn.view(), keys, config, head) + found.message.body.len() as u64
    }

    pub fn add(&mut self, found: &LocatedMessage) {
        let keeps_origin = self.queue_txn.txn.level().merges_forwarding();
        let uses_allowance = self.uses_allowance(found);
        let before = self.txn().view().live_bytes();

        let (id, body) = self.queue_txn.write_body(draft_of(found, keeps_origin), None);
        self.queue_txn.make_ready(id, &body, &DeliveryHistory::default());
        self.added += 1;

        if uses_allowance {
            let growth = self.txn().view().live_bytes().saturating_sub(before);
            self.txn().take_from_allowance(growth);
        }
    }

    pub fn finish(self) {
        if self.added > 0 {
            self.queue_txn.finish();
        }
    }
}

impl QueueTxn<'_, '_> {
    /// Wakes the subscriptions that forward into the queue, if it may take a message that it has refused.
    pub(super) fn wake_forwarding(&mut self) {
        let before = &self.before;
        let has_more_room = (self.config.max_length.is_some() && self.head.length() < before.length())
            || (self.config.max_bytes.is_some() && self.head.bytes < before.bytes);
        if has_more_room || Occupancy::of(&self.head) < Occupancy::of(before) {
            forwarding::on_queue_changed(self.txn, &self.keys.name());
        }
    }
}

impl ForwardTarget<'_> {
    /// Returns how many messages the queue can take at most, or why it takes none.
    pub fn room(self, view: View<'_>) -> Result<u64, HeldBack> {
        let keys = QueueKeys::new(self.queue);
        let config = read::config(view, &keys, self.queue);
        let head = read::head(view, &keys).unwrap_or_default();

        match check_room(view, &config, &head, 0) {
            Ok(()) | Err(Obstacle::Quota(_)) if view.is_at_byte_limit(self.principal) => {
                Err(HeldBack::RoleLimit)
            }
            Ok(()) => Ok(config.max_length.map_or(u64::MAX, |most| most - head.length())),
            Err(obstacle) => Err(obstacle.into()),
        }
    }

    /// Adds the first of these messages, as many as fit. Returns their number.
    pub fn add(self, txn: &mut Txn<'_>, messages: &[LocatedMessage]) -> usize {
        let mut writer = ForwardWriter::open(txn, self.queue);
        for message in messages {
            if writer.check(message).is_err() || writer.txn().view().is_at_byte_limit(self.principal) {
                break;
            }
            writer.add(message);
        }

        let added = writer.added;
        writer.finish();
        added
    }
}

fn draft_of(found: &LocatedMessage, keeps_origin: bool) -> NewMessage<'_> {
    let LocatedMessage { topic, position, content_type, message } = found;
    let header = |(name, value): &(Box<str>, Box<str>)| Header { name: name.clone(), value: value.clone() };
    let dead = message.dead.clone().filter(|_| keeps_origin).map(Box::new);
    NewMessage {
        group: message.key.as_deref(),
        expires: message.expires,
        trace: message.trace,
        source: Some(TopicSource { topic: Box::from(&**topic), seq: position.seq, dead }),
        ..NewMessage::plain(&message.body, content_type.clone(), message.headers.iter().map(header).collect())
    }
}
