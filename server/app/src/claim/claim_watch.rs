//! Tracks a session's claim by watching its keys, without a thread or polling.

use coracle_recipes::ClaimState;
use coracle_store::{Cause, Key, Selection, SessionId};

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
    pub async fn status(&mut self, app: &App) -> ClaimStatusOf<C> {
        let Self { claim, session, last, .. } = self;
        let (key, revision) =
            match app.node.read(|store| (claim.current_status(store, *session, None), store.revision())) {
                (ClaimState::Gone, revision)
                    if C::READS_REMOVAL
                        && let Some(key) = last =>
                {
                    (key, revision)
                }
                (status, _) => return status,
            };
        let Some(removal) = Box::pin(app.removal_event(&[&*key], revision)).await else {
            return ClaimState::Gone;
        };
        app.node.read(|store| claim.current_status(store, *session, Some(removal.event())))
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
pub async fn claim_end_reason(app: &App, keys: &[Key]) -> (&'static str, Option<String>) {
    let (ended, revision): (Vec<_>, _) = app
        .node
        .read(|store| (keys.iter().filter(|key| store.get(key).is_none()).collect(), store.revision()));
    let Some(removal) = app.removal_event(&ended, revision).await else { return ("lost", None) };
    match removal.event().cause {
        Cause::Broken => ("broken", coracle_recipes::break_reason(&removal.change, &removal.event().key)),
        Cause::SessionExpired | Cause::Expired => (crate::wait::renewals::SESSION_EXPIRED, None),
        Cause::SessionClosed => ("session_closed", None),
        Cause::Command => ("released", None),
    }
}
