//! What hangs on a session, of all families, and what was taken from it. The recipes tell; nothing here knows them.

use coracle_recipes::{self as recipes, Described, Walk, lock, lock::Mode};
use coracle_store::{Cause, Event, Family, Key, Principal, Revision, SessionId, Store, View};

use crate::App;
use crate::access::Sight;
use crate::refusal::key_text;

/// Registrations anybody may remove, without a word to the session: that they are gone is news to it.
const REGISTRATIONS: [&str; 2] = ["services", "groups"];

/// Places counted under one hold of the state's lock.
const ROWS: usize = 1024;

/// What hangs on a session.
#[derive(Default)]
pub struct Attached {
    pub holds: Vec<Hold>,
    pub waits: Vec<Wait>,
    /// Registrations, memberships, deliveries.
    pub items: Vec<Described>,
    pub keys: Vec<Key>,
}

/// What a session holds with a token.
pub struct Hold {
    pub what: Described,
    /// Of a lock.
    pub mode: Option<Mode>,
}

/// A line that a session stands in.
pub struct Wait {
    pub what: Described,
    /// 1 is next. Places are counted by themselves: see [`App::count_places`].
    pub position: u64,
    key: Key,
}

/// What was taken from a session after a revision, as far as history tells.
pub struct Lost {
    /// Nothing after this revision is missing.
    pub after: Revision,
    /// Up to and including this revision.
    pub revision: Revision,
    pub items: Vec<Taken>,
}

/// Something that a living session no longer has without having given it back.
pub struct Taken {
    pub what: Described,
    /// `broken`, `deleted`, `removed`, `taken`
    pub reason: &'static str,
    pub revision: Revision,
}

/// Everything that hangs on a session.
pub fn attached(view: View<'_>, id: SessionId) -> Attached {
    let mut found = Attached { holds: holds(view, id), ..Attached::default() };
    for key in view.attached(id) {
        if key.family() == Family::KV {
            found.keys.push(key.clone());
            continue;
        }
        match described(view, key) {
            None => {}
            Some(it) if is_hold(&it) => {}
            Some(what) if what.op == "waiting" => {
                found.waits.push(Wait { what, position: 1, key: key.clone() });
            }
            Some(it) => found.items.push(it),
        }
    }
    found
}

impl Attached {
    /// Count the places of a few waits at once.
    pub fn count_places(&mut self, view: View<'_>) {
        for Wait { position, key, .. } in &mut self.waits {
            *position = Walk::default().position(view, key, &mut usize::MAX.clone()).unwrap_or(1);
        }
    }
}

impl App {
    /// Count the places of waits as of a revision. That costs the places ahead in their lines, each once.
    pub(super) async fn count_places(&self, at: Revision, mut waits: Vec<&mut Wait>) {
        waits.sort_unstable_by(|one, other| other.key.cmp(&one.key));
        let mut walk = Walk::default();
        while !waits.is_empty() {
            self.node.read(|store| {
                // If history is shorter than this takes, they are counted as they are now.
                let view = store.view_at(at).unwrap_or_else(|_| store.view());
                let mut rows = ROWS;
                while let Some(wait) = waits.last_mut()
                    && let Some(position) = walk.position(view, &wait.key, &mut rows)
                {
                    wait.position = position;
                    waits.pop();
                }
            });
            tokio::task::yield_now().await;
        }
    }
}

/// What a session holds with a token.
pub fn holds(view: View<'_>, id: SessionId) -> Vec<Hold> {
    let claims = view.attached(id).filter(|key| key.family() != Family::KV);
    let found = claims.filter_map(|key| described(view, key)).filter(is_hold);
    found
        .map(|what| {
            // The one thing that only locks have.
            let mode = match lock::poll(view, &what.name, id) {
                recipes::Turn::Granted(hold) if what.family == lock::NAME => Some(hold.terms),
                _ => None,
            };
            Hold { what, mode }
        })
        .collect()
}

/// Holds are what has a token and no name of its own within its object.
fn is_hold(it: &Described) -> bool {
    it.token.is_some() && it.item.is_none()
}

/// A key as what it would be told as if it had just come.
fn described(view: View<'_>, key: &Key) -> Option<Described> {
    if recipes::is_over(view, key) {
        return None;
    }
    let record = view.get(key).cloned();
    recipes::describe(&Event { key: key.clone(), record, previous: None, cause: Cause::Command })
}

/// As far as `who` may know of it: its owner of all.
pub fn lost(store: &Store, who: &Principal, id: SessionId, after: Revision) -> Lost {
    let mut items: Vec<Taken> =
        store.left(id, after).filter_map(|(revision, event)| taken(revision, event)).collect();
    if store.policy().is_closed() && store.session(id).is_none_or(|session| session.owner != *who) {
        let sight = Sight::of(store, who);
        items.retain(|taken| sight.object(&taken.what));
    }
    items.sort_by_key(|taken| taken.revision);
    Lost { after: after.max(store.compact_revision()), revision: store.revision(), items }
}

/// A key that left a living session, if the session did not give it back itself. Claims are given back by naming the
/// session, so what takes them otherwise says so; keys and registrations may be removed by anybody.
fn taken(revision: Revision, event: &Event) -> Option<Taken> {
    if event.key.family() == Family::KV {
        let reason = match (event.cause, &event.record) {
            (Cause::SessionExpired | Cause::SessionClosed, _) => return None,
            (_, None) => "deleted",
            (_, Some(_)) => "taken",
        };
        return Some(Taken { what: plain(&event.key), reason, revision });
    }
    let what = recipes::describe(event)?;
    let reason = match event.cause {
        Cause::Broken if what.op == "broken" => "broken",
        Cause::Broken => "taken",
        // In one entry it ran out of time and was given to somebody else.
        Cause::Command if what.op == "received" => "taken",
        Cause::Command if REGISTRATIONS.contains(&what.family) => {
            if event.record.is_none() {
                "removed"
            } else {
                "taken"
            }
        }
        Cause::Command | Cause::SessionExpired | Cause::SessionClosed => return None,
    };
    Some(Taken { what, reason, revision })
}

/// A plain key in the words of the recipes.
fn plain(key: &Key) -> Described {
    Described { family: "kv", op: "put", name: key_text(key), item: None, session: None, token: None }
}

/// What a session gave back when it was closed.
pub fn released(event: &Event) -> Option<Described> {
    match event.key.family() {
        Family::SESSION => None,
        Family::KV => Some(plain(&event.key)),
        _ => {
            // What it was, not what became of it.
            let (record, cause) = (event.previous.clone(), Cause::Command);
            recipes::describe(&Event { key: event.key.clone(), record, previous: None, cause })
        }
    }
}
