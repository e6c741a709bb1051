//! Lists a queue's messages in pages, optionally filtered by state.

use coracle_store::{Key, View};

use super::barrier::HandOut;
use super::generation::ASIDE;
use super::keys::{Keys, MessageId, Position};
use super::look;
use super::look::{Found, Item, State, found, head};
use super::state::Role;

/// Which messages to list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Messages {
    /// Ready messages are listed in delivery order, blocked ones by group, and all others in send order.
    pub state: Option<State>,
    /// The cursor to continue after, from [`MessageDetails::position`].
    pub after: Option<Vec<u8>>,
    pub limit: usize,
}

/// A range of keys that holds messages of one state.
struct Stretch {
    /// The first key of the range.
    from: Key,
    /// The prefix of all keys in the range.
    prefix: Key,
}

/// Returns a page of messages. The cost is proportional to the size of the page.
#[must_use]
pub fn messages(view: View<'_>, queue: &str, wanted: &Messages) -> Vec<Item> {
    let keys = Keys::of_queue(view, queue);
    let shown = |position: Vec<u8>| {
        let id = MessageId::from_end(&position)?;
        found(view, &keys, id, position).map(|found| found.read())
    };
    positions(view, queue, wanted).into_iter().filter_map(shown).collect()
}

/// Like [`messages`], but returns only the cursors and reads no message.
#[must_use]
pub fn positions(view: View<'_>, queue: &str, wanted: &Messages) -> Vec<Vec<u8>> {
    let keys = Keys::of_queue(view, queue);
    let (part, stretches) = match wanted.state {
        None => whole(keys.bodies()),
        Some(State::Ready) => (keys.all_ready(), ready(view, &keys, queue)),
        Some(State::Held) => (keys.all_ready(), held(view, &keys, queue)),
        Some(State::Blocked) => whole(keys.all_blocked()),
        Some(State::Delayed) => whole(keys.all_delayed()),
        Some(State::InFlight) => whole(keys.flights()),
    };
    let behind = wanted.after.as_ref().map(|after| part.within(&[after, &[0]]));
    let found = stretches.into_iter().flat_map(|Stretch { from, prefix }| {
        let from = behind.clone().map_or(from.clone(), |behind| behind.max(from));
        view.seek(&from)
            .map(|(key, _)| key)
            .take_while(move |key| key.as_bytes().starts_with(prefix.as_bytes()))
    });
    // Batch and finalizer messages are not items, and are never held.
    let item = |key: &&Key| Position::last_of(key).is_some_and(|place| place.order == Role::Item.order());
    let found = found.filter(|key| wanted.state != Some(State::Held) || item(key));
    found.take(wanted.limit).map(|key| key.as_bytes()[part.as_bytes().len()..].to_vec()).collect()
}

fn whole(part: Key) -> (Key, Vec<Stretch>) {
    (part.clone(), vec![Stretch { from: part.clone(), prefix: part }])
}

/// Returns the ranges of deliverable messages. For a barrier queue, these are the front generation and the finalizers
/// of generations that are not drained in order.
fn ready(view: View<'_>, keys: &Keys, queue: &str) -> Vec<Stretch> {
    let head = head(view, keys).unwrap_or_default();
    let mut parts = match look::config(view, keys, queue).barrier {
        None => vec![keys.slot(0)],
        Some(_) if head.front == head.filling => Vec::new(),
        Some(barrier) if barrier.delivery == HandOut::Work => vec![keys.slot(head.front)],
        Some(_) => {
            let order = |role: Role| keys.order(head.front, role.order());
            vec![order(Role::Batch), order(Role::Finalizer)]
        }
    };
    parts.push(keys.slot(ASIDE));
    parts.into_iter().map(|prefix| Stretch { from: prefix.clone(), prefix }).collect()
}

/// Returns the range of the items of all generations except the one being delivered.
fn held(view: View<'_>, keys: &Keys, queue: &str) -> Vec<Stretch> {
    let head = head(view, keys).unwrap_or_default();
    let Some(barrier) = look::config(view, keys, queue).barrier else { return Vec::new() };
    let works = barrier.delivery == HandOut::Work && head.front < head.filling;
    let from = if works { keys.slot(head.front + 1) } else { keys.all_ready() };
    vec![Stretch { from, prefix: keys.all_ready() }]
}

/// Returns the remaining items of a released generation, in order.
pub(super) fn items_of(
    view: View<'_>,
    keys: &Keys,
    slot: u64,
    after: Option<MessageId>,
    limit: usize,
) -> Vec<Found> {
    let part = keys.order(slot, Role::Item.order());
    let from = after.map_or_else(|| part.clone(), |after| part.within(&[&after.bytes(), &[0]]));
    let within = view.seek(&from).take_while(|(key, _)| key.as_bytes().starts_with(part.as_bytes()));
    let ids = within.take(limit).filter_map(|(key, _)| Position::last_of(key)).map(|place| place.id);
    ids.filter_map(|id| found(view, keys, id, id.bytes().to_vec())).collect()
}
