//! Records who requested each position in a wait queue. Requires feature level 7.
//!
//! Each position that a user or token requested has a record: a key of [`ResourceType::WAITERS`], named after the
//! position's key and deleted with it. Anonymous requests leave no record, so a cluster without credentials pays
//! nothing.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

use super::{AccessToken, AuthKeyKind, CredentialId, NEVER, decode_stored};
use crate::cbor;
use crate::command::Principal;
use crate::ids::{Key, ResourceType, Timestamp};
use crate::mvcc::record::{Cause, ContentType, Record};
use crate::session::claim::ClaimedResource;
use crate::store::{State, Store};
use crate::txn::Txn;

/// The value of a record: the credentials of the latest request for the position.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(super) struct WaiterCredentials {
    /// When to check the position again even if access has not changed: normally the expiry of the token.
    #[n(0)]
    pub check_at: Timestamp,
    #[n(1)]
    pub principal: Principal,
    /// `None` for a client certificate, and if only the session's owner is known.
    #[n(2)]
    pub credential: Option<CredentialId>,
}

/// An index over the records, in the order of [`WaiterCredentials::check_at`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WaiterIndex(pub(super) BTreeMap<WaiterCredentials, BTreeSet<Key>>);

impl WaiterIndex {
    /// Updates the index after one key has changed.
    pub fn on_key_changed(&mut self, key: &Key, previous: Option<&Record>, record: Option<&Record>) {
        if key.resource_type() != ResourceType::WAITERS {
            return;
        }
        let Some(position) = Key::from_bytes(key.name()) else { return };
        if let Some(requester) = previous.map(|it| decode_stored::<WaiterCredentials>(&it.value))
            && let Some(positions) = self.0.get_mut(&requester)
        {
            positions.remove(&position);
            if positions.is_empty() {
                self.0.remove(&requester);
            }
        }
        if let Some(record) = record {
            self.0.entry(decode_stored(&record.value)).or_default().insert(position);
        }
    }
}

impl State {
    /// When the credentials of a waiter expire next.
    pub(crate) fn next_waiter_expiry(&self) -> Option<Timestamp> {
        let (first, _) = self.waiters.0.first_key_value()?;
        // A restored state must not change before its epoch begins.
        (self.policy.is_auth_enabled() && self.lineage.pending.is_none() && first.check_at != NEVER)
            .then_some(first.check_at)
    }

    /// When these credentials expire; `None` if they are not valid.
    pub(super) fn valid_until(
        &self,
        principal: &Principal,
        credential: Option<&CredentialId>,
    ) -> Option<Timestamp> {
        let until = match credential {
            Some(credential) => self.policy.credential_expiry(credential, principal)?,
            None if principal.user_name().is_some() => {
                self.policy.has_principal(principal).then_some(NEVER)?
            }
            None => decode_stored::<AccessToken>(&self.keys.get(&principal_key(principal)?)?.value)
                .expires
                .unwrap_or(NEVER),
        };
        (until > self.now).then_some(until)
    }
}

impl Store {
    /// Whether a repeated request with these credentials would leave the records of a resource's positions as they are.
    #[must_use]
    pub fn has_recorded_waiter(
        &self,
        resource: &ClaimedResource,
        principal: &Principal,
        credential: Option<CredentialId>,
    ) -> bool {
        let view = self.view();
        let is_recorded = |position: &Key| {
            let recorded =
                view.get(&record_key(position)).map(|it| decode_stored::<WaiterCredentials>(&it.value));
            recorded.is_some_and(|it| it.principal == *principal && it.credential == credential)
        };
        let is_position = |key: &&Key| self.program.awaited(view, key).is_some();
        !principal.is_authenticated() || resource.keys(view).into_iter().filter(is_position).all(is_recorded)
    }
}

/// The key that defines a user or token.
pub(super) fn principal_key(principal: &Principal) -> Option<Key> {
    let token = || principal.0.strip_prefix(super::TOKEN).map(|name| AuthKeyKind::Token.key(name));
    principal.user_name().map(|name| AuthKeyKind::User.key(name)).or_else(token)
}

pub(super) fn record_key(position: &Key) -> Key {
    Key::new(ResourceType::WAITERS, position.as_bytes())
}

impl Txn<'_> {
    /// Records that the caller of this entry waits at `position`. The position is removed if the caller's credentials
    /// end, or if it loses a permission that [`crate::Program::awaited`] names.
    pub fn record_waiter(&mut self, position: &Key) {
        if self.state.level.evicts_waiters() && self.principal.is_authenticated() {
            let principal = self.principal.clone();
            let credential = self.state.credential;
            let check_at = self.state.valid_until(&principal, credential.as_ref()).unwrap_or(self.now());
            self.set_waiter_credentials(position, &WaiterCredentials { check_at, principal, credential });
        }
    }

    /// Like [`Self::record_waiter`], for a position that this entry's caller did not request. The owner of its session
    /// counts as the requester, and is checked before the next entry.
    pub fn record_owner_as_waiter(&mut self, position: &Key) {
        if let Some(principal) = self.owner_of(position).filter(|_| self.state.level.evicts_waiters()) {
            self.set_waiter_credentials(
                position,
                &WaiterCredentials { check_at: self.now(), principal, credential: None },
            );
        }
    }

    /// The user or token that owns the session of a key.
    pub(super) fn owner_of(&self, key: &Key) -> Option<Principal> {
        let session = self.state.sessions.get(self.get(key)?.session()?)?;
        session.owner.is_authenticated().then(|| session.owner.clone())
    }

    pub(super) fn set_waiter_credentials(&mut self, position: &Key, requester: &WaiterCredentials) {
        let key = record_key(position);
        let value = cbor::to_vec(requester);
        if self.get(&key).is_none_or(|record| *record.value != *value) {
            self.put(key, value.into(), ContentType::Binary, None);
        }
    }

    /// Delete the record of a key, if it has one.
    pub(crate) fn forget_waiter(&mut self, position: &Key) {
        if !self.state.waiters.0.is_empty() && position.resource_type() != ResourceType::WAITERS {
            self.delete(&record_key(position), Cause::Command);
        }
    }
}
