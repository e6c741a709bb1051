//! Tracks a session's claim by watching its keys, without a thread or polling.

use coracle_store::{Cause, Key, Revision, Selection, SessionId, Store};

use super::{Claim, ClaimStatusOf};
use crate::App;
use crate::wait::wakeup::WaiterWatches;

/// A claim and the watches on its keys.
pub struct ClaimWatch<C> {
    pub claim: C,
    pub session: SessionId,
    pub(super) watches: WaiterWatches,
    /// The claim's first key when it last had one. That key may no longer exist.
    last: Option<Key>,
}

impl<C: Claim> ClaimWatch<C> {
    /// Takes a claim that this node knows, or will know after catching up. Call [`ClaimWatch::refresh`] to start
    /// watching.
    pub fn new(claim: C, session: SessionId) -> Self {
        Self { claim, session, watches: WaiterWatches::default(), last: None }
    }

    /// Watches the claim's current keys. They can change between the read and the registration, so this repeats until
    /// both agree.
    pub fn refresh(&mut self, app: &App) {
        loop {
            let watched = app.node.read(|store| self.claim.watch_selections(store, self.session));
            if !self.watches.set(&app.node, watched) {
                break;
            }
        }
        if let Some(Selection::Key(key)) = self.watches.selections().next() {
            self.last = Some(key.clone());
        }
    }

    /// The claim's status according to this node's state.
    pub fn status(&mut self, app: &App) -> ClaimStatusOf<C> {
        let Self { claim, session, last, .. } = self;
        app.node.read(|store| claim.current_status(store, *session, last.as_ref()))
    }

    /// Waits for a change to the claim. Call [`ClaimWatch::refresh`] afterwards.
    pub async fn changed(&self) {
        self.watches.changed().await;
    }

    /// The keys the claim consists of.
    pub fn keys(&self) -> Vec<Key> {
        let key = |selection: &Selection| match selection {
            Selection::Key(key) => Some(key.clone()),
            _ => None,
        };
        self.watches.selections().filter_map(key).collect()
    }
}

/// Why the claim with these keys ended, as far as the history shows, and the reason that was given if it was broken.
#[must_use]
pub fn claim_end_reason(app: &App, keys: &[Key]) -> (&'static str, Option<String>) {
    let end = app.node.read(|store| {
        let mut ended = keys.iter().filter(|key| store.get(key).is_none());
        ended.find_map(|key| {
            let (revision, _, event) = store.key_history(key).next()?;
            let change = (event.cause == Cause::Broken).then(|| change_at(store, revision)).flatten();
            Some((event.cause, change.and_then(|change| coracle_recipes::break_reason(&change, key))))
        })
    });
    match end {
        Some((Cause::Broken, reason)) => ("broken", reason),
        Some((Cause::SessionExpired, _)) => (crate::wait::renewals::SESSION_EXPIRED, None),
        Some((Cause::SessionClosed, _)) => ("session_closed", None),
        Some((Cause::Command, _)) => ("released", None),
        None => ("lost", None),
    }
}

/// All changes of one revision, if the history still has them.
#[must_use]
pub fn change_at(store: &Store, revision: Revision) -> Option<std::sync::Arc<coracle_store::Change>> {
    let before = Revision(revision.0.checked_sub(1)?);
    let mut changes = store.changes_after(before).ok()?;
    changes.next().filter(|change| change.revision == revision).cloned()
}
