//! An in-memory index of principals, their credentials and their rights.
//!
//! It is derived entirely from the keys of [`ResourceType::AUTH`] and the sizes of the other keys.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use super::usage::UsageByRole;
use super::{
    AccessToken, AuthKeyKind, CLUSTER, CredentialId, Denial, Digest, PasswordHash, Rights, Role, User,
    decode_stored,
};
use crate::command::Principal;
use crate::ids::{Key, ResourceType, Timestamp};
use crate::mvcc::KeyMap;
use crate::mvcc::record::{Event, Record};

/// The expiry time of a credential that does not expire.
pub const NEVER: Timestamp = Timestamp(u64::MAX);

/// The principal that a token authenticates, and the token's expiry.
#[derive(Debug, Clone)]
pub struct TokenEntry {
    pub principal: Principal,
    pub expires: Option<Timestamp>,
    /// When to start warning the client about the expiry. `None` for logins.
    pub warn_from: Option<Timestamp>,
    /// The key under which the token is stored.
    pub key: Key,
}

/// A user, or a token that has its own roles.
struct PrincipalEntry {
    roles: Vec<Box<str>>,
    password: Option<PasswordHash>,
    expires: Option<Timestamp>,
    /// A cached pointer to the rights in this principal's [`SharedRights`].
    rights: OnceLock<Arc<Rights>>,
}

/// The rights shared by all principals that have the same roles.
#[derive(Default)]
struct SharedRights {
    principals: usize,
    /// Computed on first use. Any change to one of the roles leads to a new allocation, so comparing pointers detects
    /// it.
    rights: OnceLock<Arc<Rights>>,
}

/// Identifies one state of a [`Policy`]. A cached result stays valid while the policy's version equals this one.
#[derive(Debug, Clone, Default)]
pub struct PolicyVersion(Arc<()>);

impl PartialEq for PolicyVersion {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The roles, users and tokens of the cluster, indexed for authentication and authorization.
pub struct Policy {
    version: PolicyVersion,
    is_auth_enabled: bool,
    roles: BTreeMap<Box<str>, Role>,
    /// The names of the roles that make a principal an administrator.
    admin_roles: BTreeSet<Box<str>>,
    /// The write rates of the roles that have one.
    write_rates: BTreeMap<Box<str>, u64>,
    principals: BTreeMap<Principal, PrincipalEntry>,
    shared_rights: BTreeMap<Vec<Box<str>>, SharedRights>,
    tokens: BTreeMap<Digest, TokenEntry>,
    usage: UsageByRole,
    unrestricted: Arc<Rights>,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            version: PolicyVersion::default(),
            is_auth_enabled: false,
            roles: BTreeMap::new(),
            admin_roles: BTreeSet::new(),
            write_rates: BTreeMap::new(),
            principals: BTreeMap::new(),
            shared_rights: BTreeMap::new(),
            tokens: BTreeMap::new(),
            usage: UsageByRole::default(),
            unrestricted: Arc::new(Rights::unrestricted()),
        }
    }
}

impl Policy {
    #[must_use]
    pub fn version(&self) -> &PolicyVersion {
        &self.version
    }

    #[must_use]
    pub fn is_auth_enabled(&self) -> bool {
        self.is_auth_enabled
    }

    /// Returns whether no principal exists.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.principals.is_empty()
    }

    /// Whether authentication is disabled but roles exist, so that requests are checked without being rejected.
    #[must_use]
    pub fn is_dry_run(&self) -> bool {
        !self.is_auth_enabled && !self.roles.is_empty()
    }

    #[must_use]
    pub fn has_principal(&self, principal: &Principal) -> bool {
        self.principals.contains_key(principal)
    }

    #[must_use]
    pub fn token(&self, digest: &Digest) -> Option<&TokenEntry> {
        self.tokens.get(digest)
    }

    #[must_use]
    pub fn password(&self, principal: &Principal) -> Option<PasswordHash> {
        self.principals.get(principal)?.password
    }

    /// Returns the time until which `credential` authenticates `who`, or `None` if it does not. The time is [`NEVER`]
    /// for a credential that does not expire.
    #[must_use]
    pub fn credential_expiry(&self, credential: &CredentialId, principal: &Principal) -> Option<Timestamp> {
        match credential {
            CredentialId::Token(digest) => {
                Some(self.token(digest).filter(|it| it.principal == *principal)?.expires.unwrap_or(NEVER))
            }
            CredentialId::Password(salt) => {
                self.password(principal).filter(|it| it.salt == *salt).map(|_| NEVER)
            }
        }
    }

    pub fn roles_of(&self, principal: &Principal) -> impl Iterator<Item = (&str, &Role)> + use<'_> {
        let names = self.principals.get(principal).into_iter().flat_map(|holder| &holder.roles);
        names.filter_map(|name| Some((&**name, self.roles.get(name)?)))
    }

    /// Returns the bytes stored under the names that a role may write, if the role has a byte limit.
    #[must_use]
    pub fn used_bytes(&self, role: &str) -> Option<u64> {
        self.usage.used_bytes(role)
    }

    /// Returns a principal's rights, or `None` if authentication is enabled and the principal is unknown or expired.
    #[must_use]
    pub fn rights(&self, principal: &Principal, now: Timestamp) -> Option<&Arc<Rights>> {
        if !self.is_auth_enabled || &*principal.0 == CLUSTER {
            return Some(&self.unrestricted);
        }
        self.configured_rights(principal, now)
    }

    /// What the principal's roles allow, whether or not authentication is enabled. `None` if it is unknown or has
    /// expired.
    #[must_use]
    pub fn configured_rights(&self, principal: &Principal, now: Timestamp) -> Option<&Arc<Rights>> {
        let holder = self.principals.get(principal).filter(|it| it.expires.is_none_or(|end| now < end))?;
        let rights =
            || Rights::from_roles(&self.roles_of(principal).map(|(_, role)| role).collect::<Vec<_>>());
        let shared = || self.shared_rights[&holder.roles].rights.get_or_init(|| Arc::new(rights())).clone();
        Some(holder.rights.get_or_init(shared))
    }

    /// Returns the rights that these roles give together. A role that no longer exists gives none.
    pub(crate) fn rights_of_roles(&self, names: &[Box<str>]) -> Arc<Rights> {
        if !self.is_auth_enabled {
            return self.unrestricted.clone();
        }

        let roles = || names.iter().filter_map(|name| self.roles.get(name)).collect::<Vec<_>>();
        let rights = || Arc::new(Rights::from_roles(&roles()));
        self.shared_rights.get(names).map_or_else(rights, |shared| shared.rights.get_or_init(rights).clone())
    }

    pub(super) fn is_admin(&self, principal: &Principal) -> bool {
        self.principals
            .get(principal)
            .is_some_and(|it| it.roles.iter().any(|role| self.admin_roles.contains(role)))
    }

    /// Returns whether some administrator has a password or a token that does not expire.
    pub(super) fn has_admin_credential(&self) -> bool {
        let by_password =
            self.principals.iter().filter(|(_, it)| it.password.is_some()).map(|(principal, _)| principal);
        let by_token = self.tokens.values().filter(|it| it.expires.is_none()).map(|it| &it.principal);
        by_password.chain(by_token).any(|principal| self.is_admin(principal))
    }

    /// Returns whether `who` is a user without a password or token, which can only have used a client certificate.
    pub(super) fn is_certificate_only(&self, principal: &Principal) -> bool {
        self.principals.get(principal).is_some_and(|it| it.password.is_none())
            && !self.tokens.values().any(|it| it.principal == *principal)
    }

    pub(super) fn has_admin_user(&self) -> bool {
        self.principals.keys().any(|principal| principal.user_name().is_some() && self.is_admin(principal))
    }

    /// Rejects a write of `bytes` if it would exceed the byte limit of one of the principal's roles.
    pub(crate) fn check_byte_limit(&self, principal: &Principal, bytes: u64) -> Result<(), Denial> {
        self.check_roles(principal, |role, max| {
            self.usage.used_bytes(role).unwrap_or(0).saturating_add(bytes) > max
        })
    }

    /// Rejects applied events that have grown the data of one of the principal's roles beyond its byte limit.
    pub(crate) fn check_growth(&self, principal: &Principal, events: &[Event]) -> Result<(), Denial> {
        self.check_roles(principal, |role, max| {
            self.usage.used_bytes(role) > Some(max) && self.usage.has_grown(role, events)
        })
    }

    fn check_roles(&self, principal: &Principal, is_full: impl Fn(&str, u64) -> bool) -> Result<(), Denial> {
        if self.usage.is_empty() || !self.is_auth_enabled {
            return Ok(());
        }
        let full = self
            .roles_of(principal)
            .find_map(|(name, role)| role.limits.bytes.filter(|max| is_full(name, *max)));
        full.map_or(Ok(()), |max| Err(Denial::LimitExceeded("bytes".into(), max)))
    }

    /// Returns the principal's roles that have a write rate in force, with that rate.
    pub(super) fn write_rates(&self, principal: &Principal) -> impl Iterator<Item = (&str, u64)> + use<'_> {
        let is_enforced = self.is_auth_enabled && !self.write_rates.is_empty();
        let holder = is_enforced.then(|| self.principals.get(principal)).flatten();
        let names = holder.into_iter().flat_map(|holder| &holder.roles);
        names.filter_map(|name| Some((&**name, *self.write_rates.get(name)?)))
    }

    /// Returns a role's write rate, if it has one in force.
    pub(super) fn write_rate_of(&self, role: &str) -> Option<u64> {
        self.write_rates.get(role).copied().filter(|_| self.is_auth_enabled)
    }

    pub(super) fn is_role_full(&self, role: &str, exempt: Option<ResourceType>) -> bool {
        let max = self.roles.get(role).and_then(|role| role.limits.bytes);
        let exempt = exempt.and_then(|it| self.usage.used_bytes_of(role, it)).unwrap_or(0);
        self.is_auth_enabled
            && max.is_some_and(|max| self.usage.used_bytes(role).unwrap_or(0) - exempt >= max)
    }

    /// Builds the index from existing keys.
    pub(crate) fn build(keys: &KeyMap) -> Self {
        let mut policy = Self::default();
        for (key, record) in keys.forward_from_prefix(Key::new(ResourceType::AUTH, &[])) {
            policy.on_auth_key_changed(key, None, Some(record), keys);
        }
        policy
    }

    /// Returns the used bytes of each role, or `None` for a role without a byte limit.
    pub(crate) fn bytes_by_role(&self) -> Vec<(&str, Option<u64>)> {
        self.roles.keys().map(|role| (&**role, self.usage.used_bytes(role))).collect()
    }

    /// Updates the index after one key has changed. `keys` already includes the change.
    pub(crate) fn on_key_changed(
        &mut self,
        key: &Key,
        previous: Option<&Record>,
        record: Option<&Record>,
        keys: &KeyMap,
    ) {
        if key.resource_type() == ResourceType::AUTH {
            self.on_auth_key_changed(key, previous, record, keys);
        } else {
            self.usage.on_key_changed(key, previous, record);
        }
    }

    /// Updates the index for a key of [`ResourceType::AUTH`].
    fn on_auth_key_changed(
        &mut self,
        key: &Key,
        previous: Option<&Record>,
        record: Option<&Record>,
        keys: &KeyMap,
    ) {
        let Some((kind, name)) = AuthKeyKind::parse_key(key) else { return };
        let value = record.map(|record| &*record.value);
        self.version = PolicyVersion::default();

        match kind {
            AuthKeyKind::Enabled => self.is_auth_enabled = value.is_some(),
            AuthKeyKind::Role => self.set_role(name, value.map(decode_stored), keys),
            AuthKeyKind::User => {
                let holder = |User { roles, password }| PrincipalEntry {
                    roles,
                    password,
                    expires: None,
                    rights: OnceLock::new(),
                };
                self.set_principal(Principal::user(name), value.map(decode_stored).map(holder));
            }
            AuthKeyKind::Token | AuthKeyKind::Login => {
                if let Some(previous) = previous {
                    let old: AccessToken = decode_stored(&previous.value);
                    for digest in old.previous.iter().map(|(digest, _)| digest).chain([&old.digest]) {
                        self.tokens.remove(digest);
                    }
                }
                self.set_token(key, name, value.map(decode_stored));
            }
        }
    }

    fn set_role(&mut self, name: &str, role: Option<Role>, keys: &KeyMap) {
        self.usage.set(name, role.as_ref(), keys);
        self.admin_roles.remove(name);
        self.admin_roles.extend(role.as_ref().is_some_and(Role::is_admin).then(|| name.into()));
        self.write_rates.remove(name);
        self.write_rates.extend(role.as_ref().and_then(|it| Some((name.into(), it.limits.write_rate?))));
        match role {
            Some(role) => self.roles.insert(name.into(), role),
            None => self.roles.remove(name),
        };
        let has_it = |roles: &[Box<str>]| roles.iter().any(|role| **role == *name);
        let shared =
            self.shared_rights.iter_mut().filter(|(roles, _)| has_it(roles)).map(|(_, it)| &mut it.rights);
        let cached = self.principals.values_mut().filter(|it| has_it(&it.roles)).map(|it| &mut it.rights);
        for rights in shared.chain(cached) {
            rights.take();
        }
    }

    fn set_token(&mut self, key: &Key, name: &str, token: Option<AccessToken>) {
        let mut holder = None;
        let is_named = matches!(AuthKeyKind::parse_key(key), Some((AuthKeyKind::Token, _)));
        let warn_from = token.as_ref().filter(|_| is_named).and_then(AccessToken::warn_from);

        if let Some(AccessToken { digest, user, roles, expires, created_at: made, previous, .. }) = token {
            let principal = user.as_deref().map_or_else(|| Principal::token(name), Principal::user);
            let bearer = TokenEntry { principal, expires, warn_from, key: key.clone() };
            if let Some((digest, end)) = previous {
                self.tokens.insert(
                    digest,
                    TokenEntry { expires: Some(end), warn_from: Some(made), ..bearer.clone() },
                );
            }
            self.tokens.insert(digest, bearer);
            holder = user.is_none().then(|| PrincipalEntry {
                roles,
                password: None,
                expires,
                rights: OnceLock::new(),
            });
        }

        self.set_principal(Principal::token(name), holder);
    }

    fn set_principal(&mut self, principal: Principal, holder: Option<PrincipalEntry>) {
        let before = match holder {
            Some(holder) => {
                self.shared_rights.entry(holder.roles.clone()).or_default().principals += 1;
                self.principals.insert(principal, holder)
            }
            None => self.principals.remove(&principal),
        };
        if let Some(Entry::Occupied(mut alike)) = before.map(|it| self.shared_rights.entry(it.roles)) {
            alike.get_mut().principals -= 1;
            if alike.get().principals == 0 {
                alike.remove();
            }
        }
    }
}
