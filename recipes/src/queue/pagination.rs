//! Lists a queue's messages in pages, optionally filtered by state.

use coracle_store::{Key, Revision, View};

use super::barrier::DeliveryMode;
use super::barrier::rerun::{FIRST_RERUN_SLOT, first_unordered_slot};
use super::keys::{MessageId, QueueKeys, ReadyPosition};
use super::operation::Kind;
use super::read;
use super::read::{MessageDetails, MessageHandle, MessageStateKind, head, message_handle};
use super::state::BarrierMessageRole;
use super::turns::Turns;

/// Which messages to list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MessageQuery {
    /// Ready messages are listed in delivery order, blocked ones by group, and all others in send order. A fair queue lists
    /// its ready messages without a group first.
    pub state: Option<MessageStateKind>,
    /// The cursor to continue after, from [`MessageDetails::position`].
    pub after: Option<Vec<u8>>,
    pub limit: usize,
}

/// A range of keys that holds messages of one state.
struct KeyStretch {
    /// The first key of the range.
    from: Key,
    /// The key after the range.
    end: Option<Key>,
}

impl KeyStretch {
    /// The range from `from` to the last key with this prefix.
    fn within(prefix: &Key, from: Key) -> Self {
        Self { from, end: Key::after_prefix(prefix.as_bytes()) }
    }

    /// The keys that consist of this prefix and a message ID. An ID starts with its revision, so a past view need not
    /// look at the history of later messages.
    fn by_id(view: View<'_>, prefix: Key) -> Self {
        let later = MessageId { revision: view.revision().next(), number: u32::MAX };
        Self { end: Some(prefix.extended(&[&later.bytes()])), from: prefix }
    }
}

/// Returns a page of messages. The cost is proportional to the size of the page.
#[must_use]
pub fn messages(view: View<'_>, queue: &str, request: &MessageQuery) -> Vec<MessageDetails> {
    let keys = QueueKeys::current(view, queue);
    let render = |position: Vec<u8>| {
        let id = MessageId::from_end(&position)?;
        message_handle(view, &keys, id, position).map(|found| found.read())
    };
    positions(view, queue, request).into_iter().filter_map(render).collect()
}

/// Like [`messages`], but returns only the cursors and reads no message.
#[must_use]
pub fn positions(view: View<'_>, queue: &str, request: &MessageQuery) -> Vec<Vec<u8>> {
    let keys = QueueKeys::current(view, queue);
    let by_id = |part: Key| (part.clone(), vec![KeyStretch::by_id(view, part)]);
    let (part, stretches) = match request.state {
        None => by_id(keys.bodies()),
        Some(MessageStateKind::Ready) => (keys.all_ready(), ready(view, &keys, queue)),
        Some(MessageStateKind::Held) => (keys.all_ready(), held(view, &keys, queue)),
        Some(MessageStateKind::Blocked) => (keys.all_blocked(), blocked(view, &keys)),
        Some(MessageStateKind::Delayed) => by_id(keys.all_delayed()),
        Some(MessageStateKind::InFlight) => by_id(keys.all_in_flight()),
    };

    let behind = request.after.as_ref().map(|after| part.extended(&[after, &[0]]));
    let found = stretches.into_iter().flat_map(|KeyStretch { from, end }| {
        let from = behind.clone().map_or(from.clone(), |behind| behind.max(from));
        view.span(&from, end.as_ref()).map(|(key, _)| key)
    });

    // Batch and finalizer messages are not items, and are never held.
    let item = |key: &&Key| {
        ReadyPosition::from_key(key)
            .is_some_and(|position| position.order == BarrierMessageRole::Item.order())
    };
    let found = found.filter(|key| request.state != Some(MessageStateKind::Held) || item(key));
    found.take(request.limit).map(|key| key.as_bytes()[part.as_bytes().len()..].to_vec()).collect()
}

/// Returns a cursor for the list of all messages that skips those with IDs below `id`.
#[must_use]
pub fn position_before(id: MessageId) -> Vec<u8> {
    let before = match (id.number.checked_sub(1), id.revision.0.checked_sub(1)) {
        (Some(number), _) => MessageId { number, ..id },
        (None, Some(revision)) => MessageId { revision: Revision(revision), number: u32::MAX },
        (None, None) => return Vec::new(),
    };
    before.bytes().to_vec()
}

fn blocked(view: View<'_>, keys: &QueueKeys) -> Vec<KeyStretch> {
    let has_any = head(view, keys).is_some_and(|head| head.blocked > 0);
    has_any.then(|| KeyStretch::within(&keys.all_blocked(), keys.all_blocked())).into_iter().collect()
}

/// Returns the ranges of deliverable messages. For a barrier queue, these are the front generation, reruns, and the
/// finalizers of generations that are not drained in order.
fn ready(view: View<'_>, keys: &QueueKeys, queue: &str) -> Vec<KeyStretch> {
    let head = head(view, keys).unwrap_or_default();
    let config = read::config(view, keys, queue);
    let Some(barrier) = config.barrier else { return by_priority(view, keys, config.kind, head.turns) };

    let front = if head.front == head.filling {
        Vec::new()
    } else if barrier.delivery == DeliveryMode::Work {
        vec![keys.slot(head.front)]
    } else {
        let order = |role: BarrierMessageRole| keys.order(head.front, role.order());
        vec![order(BarrierMessageRole::Batch), order(BarrierMessageRole::Finalizer)]
    };

    let unordered = KeyStretch::within(&keys.all_ready(), keys.slot(first_unordered_slot(barrier.delivery)));
    front.iter().map(|prefix| KeyStretch::within(prefix, prefix.clone())).chain([unordered]).collect()
}

/// Returns the ranges of the ready messages without a turn, and then of those with one.
///
/// A past view looks each range up in all later history, but must skip the later messages of each priority. A FIFO queue adds
/// only to the last priority, so one range covers that and whatever remains from its time as a priority queue.
fn by_priority(view: View<'_>, keys: &QueueKeys, kind: Kind, turns: Option<Turns>) -> Vec<KeyStretch> {
    let orders: Vec<(u8, u8)> =
        if kind == Kind::Fifo { vec![(0, 9)] } else { (0..=9).map(|order| (order, order)).collect() };

    let without_turn = orders.iter().map(|&(first, last)| KeyStretch {
        from: keys.order(0, first),
        ..KeyStretch::by_id(view, keys.order(0, last))
    });
    let with_turn = orders.iter().filter_map(|&(first, last)| {
        let from = keys.slot(turns?.slots(first).start);
        let end = keys.slot(turns?.slots(last).end);
        Some(KeyStretch { from, end: Some(end) })
    });
    without_turn.chain(with_turn).collect()
}

/// Returns the ranges of the items of all generations except those being delivered.
fn held(view: View<'_>, keys: &QueueKeys, queue: &str) -> Vec<KeyStretch> {
    let head = head(view, keys).unwrap_or_default();
    let Some(barrier) = read::config(view, keys, queue).barrier else { return Vec::new() };
    let works = barrier.delivery == DeliveryMode::Work && head.front < head.filling;
    let from = if works { keys.slot(head.front + 1) } else { keys.all_ready() };
    // Later generations follow the filling one, and a past view must not look at their history.
    let generations = KeyStretch { from, end: Some(keys.slot(head.filling + 1)) };

    let unordered = keys.slot(first_unordered_slot(barrier.delivery));
    let reruns = KeyStretch { from: keys.slot(FIRST_RERUN_SLOT), end: Some(unordered) };
    vec![generations, reruns]
}

/// Returns the remaining items of a released generation, in order.
pub(super) fn items_of(
    view: View<'_>,
    keys: &QueueKeys,
    slot: u64,
    after: Option<MessageId>,
    limit: usize,
) -> Vec<MessageHandle> {
    let part = keys.order(slot, BarrierMessageRole::Item.order());
    let from = after.map_or_else(|| part.clone(), |after| part.extended(&[&after.bytes(), &[0]]));
    let within = view.span(&from, Key::after_prefix(part.as_bytes()).as_ref());
    let ids =
        within.take(limit).filter_map(|(key, _)| ReadyPosition::from_key(key)).map(|position| position.id);
    ids.filter_map(|id| message_handle(view, keys, id, id.bytes().to_vec())).collect()
}
