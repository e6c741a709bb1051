//! Lists what is attached to a session, across all resource types, and what the session has lost. The recipes describe
//! their own keys, so this module does not depend on their layout.

use coracle_api::AttachmentCounts;
use coracle_recipes::{self as recipes, EventDescription, PositionScanner, lock, lock::Mode};
use coracle_store::{
    Cause, Event, HistoryError, Key, Principal, ResourceType, Revision, SessionId, Store, View,
};

use crate::App;
use crate::auth::ReadFilter;
use crate::error::rejection::key_text;

/// Resource types whose entries any client may remove without naming the session, so the session is told of the
/// removal.
const REGISTRATIONS: [&str; 2] = ["services", "groups"];

/// The number of wait queue positions counted per acquisition of the state lock.
const ROWS: usize = 1024;

/// Everything attached to a session.
#[derive(Default)]
pub struct SessionAttachments {
    pub holds: Vec<AttachedHold>,
    pub waits: Vec<AttachedWait>,
    /// Registrations, memberships, deliveries.
    pub items: Vec<EventDescription>,
    pub keys: Vec<Key>,
}

/// Something that a session holds with a fencing token.
pub struct AttachedHold {
    pub what: EventDescription,
    /// Set for a lock.
    pub mode: Option<Mode>,
}

/// A wait queue that a session is in.
pub struct AttachedWait {
    pub what: EventDescription,
    /// Position 1 is next. Positions are computed separately, by [`App::count_positions`].
    pub position: u64,
    key: Key,
}

/// What a session has lost since a revision, as far as the history shows.
pub struct SessionLosses {
    /// The list is complete for all changes after this revision.
    pub after: Revision,
    /// Up to and including this revision.
    pub revision: Revision,
    pub items: Vec<SessionLoss>,
}

/// Something that a live session no longer has, although it did not release it.
pub struct SessionLoss {
    pub what: EventDescription,
    /// One of `broken`, `deleted`, `removed` and `taken`.
    pub reason: &'static str,
    pub revision: Revision,
}

/// Lists everything attached to a session.
pub fn attached(view: View<'_>, id: SessionId) -> SessionAttachments {
    let mut found = SessionAttachments { holds: holds(view, id), ..SessionAttachments::default() };
    for key in view.attached(id) {
        if key.resource_type() == ResourceType::KV {
            found.keys.push(key.clone());
            continue;
        }
        match described(view, key) {
            None => {}
            Some(it) if is_hold(&it) => {}
            Some(what) if what.op == "waiting" => {
                found.waits.push(AttachedWait { what, position: 1, key: key.clone() });
            }
            Some(it) => found.items.push(it),
        }
    }
    found
}

/// Counts what [`attached`] lists.
pub fn counts(view: View<'_>, id: SessionId) -> AttachmentCounts {
    let mut counts = AttachmentCounts::default();
    for key in view.attached(id) {
        if key.resource_type() == ResourceType::KV {
            counts.keys += 1;
            continue;
        }
        match described(view, key) {
            None => {}
            Some(it) if is_hold(&it) => counts.holds += 1,
            Some(it) if it.op == "waiting" => counts.waits += 1,
            Some(_) => counts.items += 1,
        }
    }
    counts
}

impl SessionAttachments {
    /// Computes the positions of the waits in one pass. Use it only for a few waits.
    pub fn count_positions(&mut self, view: View<'_>) {
        for AttachedWait { position, key, .. } in &mut self.waits {
            *position = PositionScanner::default().position(view, key, &mut usize::MAX.clone()).unwrap_or(1);
        }
    }
}

impl App {
    /// Computes the positions of waits at a revision, in batches. Each waiter ahead of them is visited once.
    ///
    /// # Errors
    /// This node cannot read the history since that revision.
    pub(super) async fn count_positions(
        &self,
        at: Revision,
        mut waits: Vec<&mut AttachedWait>,
    ) -> Result<(), HistoryError> {
        waits.sort_unstable_by(|one, other| other.key.cmp(&one.key));
        let mut reader = self.node.pinned_reader(Some(at));
        let mut walk = PositionScanner::default();

        while !waits.is_empty() {
            let read_fn = |view: View<'_>| {
                let mut walk = walk.clone();
                let mut rows = ROWS;
                let positions =
                    waits.iter().rev().map_while(|wait| walk.position(view, &wait.key, &mut rows));
                (positions.collect::<Vec<_>>(), walk)
            };

            let positions;
            (positions, walk) = match reader.read(read_fn).await {
                // If the revision has been compacted meanwhile, use the current positions.
                Err(HistoryError::Compacted(_)) => self.node.read(|store| read_fn(store.view())),
                read => read?,
            };

            for position in positions {
                waits.pop().expect("each position is that of a wait").position = position;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// Lists what a session holds with a fencing token.
pub fn holds(view: View<'_>, id: SessionId) -> Vec<AttachedHold> {
    let claims = view.attached(id).filter(|key| key.resource_type() != ResourceType::KV);
    let found = claims.filter_map(|key| described(view, key)).filter(is_hold);
    found
        .map(|what| {
            // Only locks have a mode.
            let mode = match lock::poll(view, &what.name, id) {
                recipes::ClaimState::Granted(hold) if what.family == lock::NAME => Some(hold.terms),
                _ => None,
            };
            AttachedHold { what, mode }
        })
        .collect()
}

/// A hold has a fencing token, and no item name within its object.
fn is_hold(it: &EventDescription) -> bool {
    it.token.is_some() && it.item.is_none()
}

/// Describes a key as if it had just been created.
fn described(view: View<'_>, key: &Key) -> Option<EventDescription> {
    if recipes::is_logically_deleted(view, key) {
        return None;
    }
    let record = view.get(key).cloned();
    recipes::describe(&Event { key: key.clone(), record, previous: None, cause: Cause::Command })
}

/// Lists what a session has lost since `after`, limited to what `who` may see. The owner sees everything.
pub fn lost(store: &Store, who: &Principal, id: SessionId, after: Revision) -> SessionLosses {
    let mut items: Vec<SessionLoss> = store
        .detached_keys(id, after)
        .filter_map(|(revision, event)| describe_loss(revision, event))
        .collect();
    if store.policy().is_auth_enabled() && store.session(id).is_none_or(|session| session.owner != *who) {
        let filter = ReadFilter::of(store, who);
        items.retain(|taken| filter.allows_object(&taken.what));
    }
    items.sort_by_key(|taken| taken.revision);
    SessionLosses { after: after.max(store.detached_since(id)), revision: store.revision(), items }
}

/// Describes a key that left a live session, unless the session released it. A release names the session, so any other
/// removal of a claim has a distinct cause. Keys and registrations can be removed by any client.
fn describe_loss(revision: Revision, event: &Event) -> Option<SessionLoss> {
    if event.key.resource_type() == ResourceType::KV {
        let reason = match (event.cause, &event.record) {
            (Cause::SessionExpired | Cause::SessionClosed, _) => return None,
            (_, None) => "deleted",
            (_, Some(_)) => "taken",
        };
        return Some(SessionLoss { what: describe_plain_key(&event.key), reason, revision });
    }

    let what = recipes::describe(event)?;
    let reason = match event.cause {
        Cause::Broken if what.op == "broken" => "broken",
        Cause::Broken => "taken",
        // Within one entry, the delivery timed out and went to another receiver.
        Cause::Command if what.op == "received" => "taken",
        Cause::Command if REGISTRATIONS.contains(&what.family) => {
            if event.record.is_none() {
                "removed"
            } else {
                "taken"
            }
        }
        Cause::Command | Cause::SessionExpired | Cause::SessionClosed | Cause::Expired => return None,
    };
    Some(SessionLoss { what, reason, revision })
}

/// Describes a plain key in the form that recipes use.
fn describe_plain_key(key: &Key) -> EventDescription {
    EventDescription { family: "kv", op: "put", name: key_text(key), item: None, session: None, token: None }
}

/// Describes something that a session released when it was closed.
pub fn released(event: &Event) -> Option<EventDescription> {
    match event.key.resource_type() {
        ResourceType::SESSION => None,
        ResourceType::KV => Some(describe_plain_key(&event.key)),
        _ => {
            // Describe the key's previous state, not its deletion.
            let record = event.previous.clone();
            let cause = Cause::Command;
            recipes::describe(&Event { key: event.key.clone(), record, previous: None, cause })
        }
    }
}
