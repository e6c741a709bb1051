//! Removes waiters that have lost their credentials or a permission. Requires feature level 7.
//!
//! Invariant: while authentication is enabled, no action sees a position whose requester may no longer have what it
//! waits for. So no recipe checks permissions when it grants. All such positions are deleted before anything is
//! granted, as when sessions end. What is already held is never touched.
//!
//! A change of access costs one lookup per credential that waits, plus the positions of the principals that it changes.

use std::collections::BTreeMap;

use super::waiters::{WaiterCredentials, principal_key, record_key};
use super::{AuthKeyKind, Authorizer, NameSet, SessionAccess, Verb};
use crate::command::Principal;
use crate::entry_context::EntryContext;
use crate::ids::{Key, ResourceType, Revision, SessionId};
use crate::mvcc::record::Cause;
use crate::session::claim::{self, ClaimedResource};
use crate::view::View;

impl EntryContext<'_> {
    /// Record the caller as the requester of the positions that its claim has. A repeated request may have new
    /// credentials.
    pub(crate) fn record_claim(&mut self, resources: &[ClaimedResource]) {
        let view = self.txn.view();
        // Whether an etcd lock key holds or waits is expensive to find out, and is decided on revocation.
        let may_wait =
            |key: &&Key| key.resource_type() == ResourceType::KV || self.program.awaited(view, key).is_some();
        let keys: Vec<Key> =
            resources.iter().flat_map(|it| it.keys(view)).filter(may_wait).cloned().collect();
        for key in &keys {
            self.txn.record_waiter(key);
        }
    }

    /// Removes the waiters that lost access through a change to roles, users or tokens in this entry.
    pub(crate) fn evict_revoked(&mut self) {
        if !self.is_enforced() {
            return;
        }
        let is_enabled_now = self.has_written(&AuthKeyKind::Enabled.key(""));
        let anonymous = if is_enabled_now { self.record_owners() } else { Vec::new() };
        let state = &*self.txn.state;
        let is_affected = |it: &&WaiterCredentials| {
            is_enabled_now
                || state.valid_until(&it.principal, it.credential.as_ref()) != Some(it.check_at)
                || principal_key(&it.principal).is_some_and(|key| self.has_written(&key))
                || state
                    .policy
                    .roles_of(&it.principal)
                    .any(|(role, _)| self.has_written(&AuthKeyKind::Role.key(role)))
        };
        let affected: Vec<_> = state.waiters.0.keys().filter(is_affected).cloned().collect();
        self.evict(&affected, anonymous);
    }

    /// Checks the waiters whose credentials are due to expire by the current log time.
    pub(crate) fn evict_expired(&mut self) {
        let requesters = self.txn.state.waiters.0.keys();
        let now = self.txn.now();
        let due: Vec<_> = requesters.take_while(|it| it.check_at <= now).cloned().collect();
        self.evict(&due, Vec::new());
    }

    /// Records existing waiters when the feature level reaches 7. Positions without an owner stay, because an
    /// authenticated client may have requested them.
    pub(crate) fn record_earlier_waiters(&mut self) {
        if self.is_enforced() {
            self.record_owners();
            self.evict_expired();
        }
    }

    fn is_enforced(&self) -> bool {
        self.txn.state.level.evicts_waiters() && self.txn.state.policy.is_auth_enabled()
    }

    fn has_written(&self, key: &Key) -> bool {
        self.txn.get(key).is_some_and(|record| record.mod_revision == self.txn.revision())
    }

    /// Attribute each position without a record to its session's owner. Returns the positions that have no owner.
    fn record_owners(&mut self) -> Vec<Key> {
        let view = self.txn.view();
        let mut etcd = EtcdQueues::default();
        let of_recipes = view.sessions(None).flat_map(|session| {
            let before = view.attached(session.id).take_while(|key| key.resource_type() < ResourceType::KV);
            before.chain(
                view.attached(session.id).rev().take_while(|key| key.resource_type() > ResourceType::KV),
            )
        });
        // Only the claim table knows about etcd lock keys, and about barrier arrivals without a session.
        let claimed = self.txn.state.claims.resources().flat_map(|resource| resource.keys(view));

        let unrecorded = of_recipes.chain(claimed).filter(|key| view.get(&record_key(key)).is_none());
        let mut positions: Vec<Key> =
            unrecorded.filter(|key| self.awaited(key, &mut etcd).is_some()).cloned().collect();
        positions.sort_unstable();
        positions.dedup();

        let (owned, anonymous): (Vec<_>, _) =
            positions.into_iter().partition(|key| self.txn.owner_of(key).is_some());
        for key in &owned {
            self.txn.record_owner_as_waiter(key);
        }
        anonymous
    }

    /// Check the positions of `requesters`. Remove those that are no longer allowed, together with `revoked`.
    fn evict(&mut self, requesters: &[WaiterCredentials], mut revoked: Vec<Key>) {
        let mut etcd = EtcdQueues::default();
        for requester in requesters {
            let WaiterCredentials { principal, credential, .. } = requester;
            let until = self.txn.state.valid_until(principal, credential.as_ref());
            let mut sessions = BTreeMap::new();
            for key in self.txn.state.waiters.0.get(requester).cloned().unwrap_or_default() {
                match (self.awaited(&key, &mut etcd), until) {
                    (None, _) => self.txn.forget_waiter(&key),
                    (Some(objects), Some(check_at))
                        if self.may_wait(principal, &key, &objects, &mut sessions) =>
                    {
                        self.txn.set_waiter_credentials(
                            &key,
                            &WaiterCredentials { check_at, ..requester.clone() },
                        );
                    }
                    (Some(_), _) => revoked.push(key),
                }
            }
        }

        revoked.sort_unstable();
        let take = |key: Key| self.txn.take(&key, Cause::Command).map(|record| (key, record));
        let mut gone: Vec<_> = revoked.into_iter().filter_map(take).collect();
        for (key, record) in &gone {
            claim::forget_resource(self.txn.state, self.program, record.session(), key);
        }

        gone.retain(|(key, _)| key.resource_type() != ResourceType::KV);
        if !gone.is_empty() {
            self.program.released(&mut self.txn, &gone, Cause::Command);
        }
    }

    fn awaited(&self, key: &Key, etcd: &mut EtcdQueues) -> Option<Vec<NameSet>> {
        let view = self.txn.view();
        if key.resource_type() == ResourceType::KV {
            etcd.awaited(view, key).map(|names| vec![names])
        } else {
            self.program.awaited(view, key)
        }
    }

    /// Whether `who` could request this position now. `sessions` caches which sessions it may use.
    fn may_wait(
        &self,
        principal: &Principal,
        key: &Key,
        objects: &[NameSet],
        sessions: &mut BTreeMap<SessionId, bool>,
    ) -> bool {
        let Some(rights) = self.txn.state.policy.rights(principal, self.txn.now()) else { return false };
        let authorizer = Authorizer::new(self.txn.view(), self.program, principal, rights);
        let may_use = |id| {
            *sessions
                .entry(id)
                .or_insert_with(|| authorizer.check_session_id(id, SessionAccess::Claim).is_ok())
        };
        objects.iter().all(|names| authorizer.require_with_read(Verb::Write, names.clone()).is_ok())
            && self.txn.get(key).and_then(|record| record.session()).is_none_or(may_use)
    }
}

/// The wait queues of etcd's lock and election services: the keys `NAME/LEASE`, of which the oldest is the holder.
/// Caches the holder's creation revision by `NAME/`.
#[derive(Default)]
struct EtcdQueues(BTreeMap<Key, Option<Revision>>);

impl EtcdQueues {
    fn awaited(&mut self, view: View<'_>, key: &Key) -> Option<NameSet> {
        let created = view.get(key).filter(|record| record.session().is_some())?.create_revision;
        let slash = key.name().iter().rposition(|byte| *byte == b'/')?;
        let prefix = Key::new(ResourceType::KV, &key.name()[..=slash]);
        let oldest = || view.with_prefix(prefix.clone()).map(|(_, record)| record.create_revision).min();
        let holder = *self.0.entry(prefix.clone()).or_insert_with(oldest);
        (holder != Some(created)).then_some(NameSet::Prefix(prefix))
    }
}
