//! Redrive: moves dead letters back to their queues, with their original attributes and in their original order.

use std::sync::Arc;

use coracle_store::access::{Denial, Verb};
use coracle_store::{Principal, Record, Refusal as StoreRefusal, Txn, View};

use super::barrier::End;
use super::desk::{Desk, Draft};
use super::keys::MessageId;
use super::state::Body;
use super::{DEAD, Death, Kind, Outcome, Refusal, SLICE, check_queue, decoded, former, look};
use crate::{bounded, rights};

/// Maximum number of messages that one entry scans. Messages sent directly to a dead-letter queue have no origin, and
/// are skipped unless the request names a destination.
const LOOKED_AT: usize = 4 * SLICE;
/// Limits on the messages and bytes that one entry moves. The last message may exceed the byte limit.
const MOVED: usize = 250;
const BYTES: usize = 4 * 1024 * 1024;

/// Which dead letters to move, and where to.
pub(super) struct Letters<'l> {
    /// The dead-letter queue.
    pub source: String,
    /// A destination that overrides each message's original queue.
    pub to: Option<&'l str>,
    pub limit: usize,
    after: Option<MessageId>,
}

/// A message taken from the dead-letter queue, with its destination and origin.
struct Letter {
    target: String,
    death: Option<Death>,
    record: Arc<Record>,
}

/// Returns `queue` if it is a dead-letter queue or has none, and otherwise the name of its dead-letter queue.
pub(crate) fn dead_letters(view: View<'_>, queue: &str) -> String {
    let of_it = || look::dead_letter(&look::config(view, &super::Keys::new(queue), queue), queue);
    (!queue.ends_with(DEAD)).then(of_it).flatten().unwrap_or_else(|| queue.to_owned())
}

/// Moves one batch of dead letters. `queue` is either the dead-letter queue or the queue that it belongs to.
pub(super) fn redrive(
    txn: &mut Txn<'_>,
    who: &Principal,
    queue: &str,
    to: Option<&str>,
    limit: u32,
    after: Option<MessageId>,
) -> Result<Outcome, StoreRefusal> {
    check_queue(queue)?;
    to.map_or(Ok(()), check_queue)?;
    let limit = limit as usize;
    bounded("limit", limit, 1, SLICE)?;
    let source =
        Some(dead_letters(txn.view(), queue)).filter(|source| to != Some(source)).ok_or(Refusal::NotFound)?;
    let letters = Letters { source, to, limit, after };
    let mut desk = Desk::open(txn, &letters.source);
    if desk.is_former() {
        return former::redrive(txn, &letters);
    }
    let (mut taken, next) = letters.take(&mut desk);
    desk.keep();
    // Restore the send order, which can differ from the order in which the messages were dead-lettered.
    taken.sort_by_key(|(id, letter)| letter.death.as_ref().map_or(*id, |death| death.id));
    for (_, letter) in &taken {
        let need = Verb::Write.on(rights::object(super::FAMILY, &letter.target));
        if !txn.view().may(who, &need) {
            return Err(Denial::Lacks(need).into());
        }
        txn.make_room(1)?;
        letter.send(txn);
    }
    Ok(Outcome::Redriven(taken.len() as u64, next))
}

impl Letters<'_> {
    /// Removes the first ready messages that have a destination. Also returns the ID to continue after, if there may be
    /// more.
    fn take(&self, desk: &mut Desk<'_, '_>) -> (Vec<(MessageId, Letter)>, Option<MessageId>) {
        let (mut found, mut last, mut bytes) = (Vec::new(), None, 0);
        let view = desk.txn.view();
        let from =
            self.after.map_or_else(|| desk.keys.bodies(), |after| desk.keys.body(after).within(&[&[0]]));
        let bodies =
            view.seek(&from).take_while(|(key, _)| key.as_bytes().starts_with(desk.keys.bodies().as_bytes()));
        let mut more = false;
        for (looked_at, (key, record)) in bodies.enumerate() {
            more = looked_at == LOOKED_AT || found.len() == self.limit.min(MOVED) || bytes >= BYTES;
            if more {
                break;
            }
            last = MessageId::from_end(key.as_bytes());
            let Some(id) = last else { continue };
            let mut body: Body<'_> = decoded(&record.value);
            let death = body.death.take();
            let target = self.to.map(str::to_owned).or(death.as_ref().map(|death| death.queue.to_string()));
            if let Some(target) = target
                && view.get(&desk.keys.ready(Desk::place(id, &body))).is_some()
            {
                bytes += record.value.len();
                found.push((id, Letter { target, death, record: record.clone() }));
            }
        }
        for (id, _) in &found {
            desk.remove(*id, End::Acked);
        }
        (found, last.filter(|_| more))
    }
}

impl Letter {
    /// Adds the message to its destination, with those original attributes that the destination's kind supports.
    fn send(&self, txn: &mut Txn<'_>) {
        let body: Body<'_> = decoded(&self.record.value);
        let mut desk = Desk::open(txn, &self.target);
        let kind = desk.config.kind;
        let was = self.death.as_ref();
        let draft = Draft {
            value: body.value,
            content_type: self.record.content_type.clone(),
            priority: was.and_then(|was| was.priority).filter(|_| kind == Kind::Priority).unwrap_or(0),
            group: was.and_then(|was| was.group.as_deref()).filter(|_| kind != Kind::Barrier),
            expires: None,
            headers: body.headers,
            death: None,
        };
        let slot = desk.head.filling;
        let taken = |name: &&str| desk.txn.get(&desk.keys.present(slot, name)).is_some();
        let name = was.and_then(|was| was.item.as_deref()).filter(|name| !taken(name));
        desk.add(draft, name);
        desk.finish();
    }
}
