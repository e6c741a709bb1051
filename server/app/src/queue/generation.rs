//! Reads the generations of a barrier queue with broadcast delivery, where every reader gets all items.

use coracle_api::Span;
use coracle_recipes::queue::barrier::HandOut;
use coracle_recipes::queue::{self, Found, Item, RECEIVE_BYTES, Refusal};
use coracle_store::{Revision, View};
use tokio::time::Instant;

use super::item::hands_out;
use super::{config, fault, watching};
use crate::rest::Woken;
use crate::soon::Soon;
use crate::{App, Caller, Fault};

/// The maximum number of a generation's items in one response.
const ITEMS: usize = 1_000;

/// A released generation.
pub struct Generation {
    pub number: u64,
    /// The first of its items.
    pub items: Vec<Item>,
    /// The generation has more items.
    pub more: bool,
}

/// Whether the queue has broadcast delivery. This node's state may be stale, so it catches up before it returns true,
/// and before it returns false if `decisive` is set. Otherwise the state machine makes the final check.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn is_for_all(app: &App, caller: &Caller, queue: &str, decisive: bool) -> Result<bool, Fault> {
    if !hands_out(app, queue, HandOut::Broadcast) && !decisive {
        return Ok(false);
    }
    app.barrier(caller.deadline).await?;
    Ok(hands_out(app, queue, HandOut::Broadcast))
}

/// The error for using `after` on a queue without broadcast delivery.
#[must_use]
pub fn not_for_all(app: &App, queue: &str) -> Fault {
    let what = "after (only with barrier.delivery=broadcast)";
    fault(&Refusal::WrongKind(config(app, queue).kind, what.into()))
}

/// Reads the newest broadcast generation after `after`, or waits for the next one. Also returns the revision that was
/// read.
///
/// # Errors
/// The leader cannot be reached in time, or this node has too many waiters.
pub async fn read_generation(
    app: &App,
    caller: &Caller,
    queue: Box<str>,
    after: u64,
    wait: Span,
) -> Result<Soon<(Option<Generation>, Revision)>, Fault> {
    app.barrier(caller.deadline).await?;
    let found = find(app, &queue, after);
    if found.0.is_some() || wait.is_zero() {
        return Ok(Soon::Now(found));
    }
    let (app, place, end) = (app.clone(), app.park()?, Instant::now() + wait.as_duration());
    Ok(Soon::Later(Box::pin(async move {
        let _place = place;
        loop {
            let watches = watching(&app, |view| queue::watched_releases(view, &queue).into());
            let found = find(&app, &queue, after);
            if found.0.is_some() || Instant::now() >= end {
                return Ok(found);
            }
            if let Woken::Leave(why) = app.rest(watches.changed(), Some(end)).await {
                return Err(why.into());
            }
        }
    })))
}

fn find(app: &App, queue: &str, after: u64) -> (Option<Generation>, Revision) {
    let (found, revision) = app.node.read(|store| {
        let found = queue::broadcast(store.view(), queue, after);
        let found = found.map(|(generation, slot)| (generation.number, first(store.view(), queue, slot)));
        (found, store.revision())
    });
    let generation = found.map(|(number, found)| {
        let (items, more) = read(&found);
        Generation { number, items, more }
    });
    (generation, revision)
}

/// The first items of a generation, not yet decoded. It returns one more than fits in a response.
pub(super) fn first(view: View<'_>, queue: &str, slot: u64) -> Vec<Found> {
    queue::items(view, queue, slot, None, ITEMS + 1)
}

/// Decodes as many items as fit in one response, and returns whether there are more.
pub(super) fn read(found: &[Found]) -> (Vec<Item>, bool) {
    let (mut items, mut bytes) = (Vec::new(), 0);
    for item in found.iter().take(ITEMS) {
        if bytes >= RECEIVE_BYTES {
            break;
        }
        let item = item.read();
        bytes += item.value.len();
        items.push(item);
    }
    let more = items.len() < found.len();
    (items, more)
}
