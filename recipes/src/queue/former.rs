//! Queue behavior of earlier feature levels, which is needed to replay their log entries.

use coracle_store::{Millis, Refusal, Txn};

use super::desk::{Desk, Draft};
use super::keys::{MessageId, Position};
use super::redrive::Letters;
use super::state::Body;
use super::{Outcome, decoded, look};
use crate::queue::barrier::End;

/// How long a receiver had to collect its messages below feature level 3.
pub(super) const COLLECT: Millis = Millis(15_000);

/// Returns whether a pause or resume keeps the configuration. Level 1 treated a default configuration as none.
pub(super) fn stays(desk: &Desk<'_, '_>, queue: &str) -> bool {
    desk.config != look::plain(queue)
}

/// The redrive of level 1. It considers only the first `limit` messages, even those without a destination, and does not
/// restore their priority, group or item ID.
pub(super) fn redrive(txn: &mut Txn<'_>, letters: &Letters<'_>) -> Result<Outcome, Refusal> {
    let Letters { source, to, limit, .. } = letters;
    let mut desk = Desk::open(txn, source);
    let ready = desk.txn.view().under(desk.keys.slot(desk.head.front));
    let ids: Vec<MessageId> =
        ready.filter_map(|(key, _)| Position::last_of(key)).map(|place| place.id).take(*limit).collect();
    let mut letters = Vec::with_capacity(ids.len());
    for id in ids {
        let record = desk.record(id).expect("a ready message must have a body");
        let death = decoded::<Body<'_>>(&record.value).death;
        let Some(target) = to.map(str::to_owned).or(death.map(|death| death.queue.into())) else { continue };
        desk.remove(id, End::Acked);
        letters.push((target, record));
    }
    desk.keep();
    for (target, record) in &letters {
        let body: Body<'_> = decoded(&record.value);
        txn.make_room(1)?;
        let draft = Draft {
            value: body.value,
            content_type: record.content_type.clone(),
            priority: 0,
            group: None,
            expires: None,
            headers: body.headers,
            death: None,
        };
        let mut desk = Desk::open(txn, target);
        desk.add(draft, None);
        desk.finish();
    }
    Ok(Outcome::Moved(letters.len() as u64, letters.len() == *limit))
}
