//! An in-memory index of principals, their credentials and their rights.
//!
//! It is derived entirely from the keys of [`ResourceType::AUTH`] and the sizes of the other keys.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use super::tally::Tallies;
use super::{Basis, CLUSTER, Denial, Digest, Kind, Password, Rights, Role, Token, User, decoded};
use crate::command::Principal;
use crate::ids::{Family, Key, Timestamp};
use crate::mvcc::Keys;
use crate::record::Record;

/// The expiry time of a credential that does not expire.
pub const NEVER: Timestamp = Timestamp(u64::MAX);

/// The principal that a token authenticates, and the token's expiry.
#[derive(Debug, Clone)]
pub struct Bearer {
    pub principal: Principal,
    pub expires: Option<Timestamp>,
    /// When to start warning the client about the expiry. `None` for logins.
    pub warn_from: Option<Timestamp>,
    /// The key under which the token is stored.
    pub key: Key,
}

/// A user, or a token that has its own roles.
struct Holder {
    roles: Vec<Box<str>>,
    password: Option<Password>,
    expires: Option<Timestamp>,
    /// A cached pointer to the rights in this principal's [`SharedRights`].
    rights: OnceLock<Arc<Rights>>,
}

/// The rights shared by all principals that have the same roles.
#[derive(Default)]
struct Alike {
    holders: usize,
    /// Computed on first use. Any change to one of the roles leads to a new allocation, so comparing pointers detects
    /// it.
    rights: OnceLock<Arc<Rights>>,
}

/// Identifies one state of a [`Policy`]. A cached result stays valid while the policy's version equals this one.
#[derive(Debug, Clone, Default)]
pub struct Edition(Arc<()>);

impl PartialEq for Edition {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The roles, users and tokens of the cluster, indexed for authentication and authorization.
pub struct Policy {
    edition: Edition,
    is_closed: bool,
    roles: BTreeMap<Box<str>, Role>,
    /// The names of the roles that make a principal an administrator.
    ruling: BTreeSet<Box<str>>,
    holders: BTreeMap<Principal, Holder>,
    alike: BTreeMap<Vec<Box<str>>, Alike>,
    bearers: BTreeMap<Digest, Bearer>,
    tallies: Tallies,
    all: Arc<Rights>,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            edition: Edition::default(),
            is_closed: false,
            roles: BTreeMap::new(),
            ruling: BTreeSet::new(),
            holders: BTreeMap::new(),
            alike: BTreeMap::new(),
            bearers: BTreeMap::new(),
            tallies: Tallies::default(),
            all: Arc::new(Rights::all()),
        }
    }
}

impl Policy {
    #[must_use]
    pub fn edition(&self) -> &Edition {
        &self.edition
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Returns whether no principal exists.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    /// Whether authentication is disabled but roles exist, so that requests are checked without being rejected.
    #[must_use]
    pub fn is_dry_run(&self) -> bool {
        !self.is_closed && !self.roles.is_empty()
    }

    #[must_use]
    pub fn knows(&self, who: &Principal) -> bool {
        self.holders.contains_key(who)
    }

    #[must_use]
    pub fn bearer(&self, digest: &Digest) -> Option<&Bearer> {
        self.bearers.get(digest)
    }

    #[must_use]
    pub fn password(&self, who: &Principal) -> Option<Password> {
        self.holders.get(who)?.password
    }

    /// Returns the time until which `credential` authenticates `who`, or `None` if it does not. The time is [`NEVER`]
    /// for a credential that does not expire.
    #[must_use]
    pub fn proves(&self, basis: &Basis, who: &Principal) -> Option<Timestamp> {
        match basis {
            Basis::Token(digest) => {
                Some(self.bearer(digest).filter(|it| it.principal == *who)?.expires.unwrap_or(NEVER))
            }
            Basis::Password(salt) => self.password(who).filter(|it| it.salt == *salt).map(|_| NEVER),
        }
    }

    pub fn roles_of(&self, who: &Principal) -> impl Iterator<Item = (&str, &Role)> + use<'_> {
        let names = self.holders.get(who).into_iter().flat_map(|holder| &holder.roles);
        names.filter_map(|name| Some((&**name, self.roles.get(name)?)))
    }

    /// Returns the bytes stored under the names that a role may write, if the role has a byte limit.
    #[must_use]
    pub fn bytes_of(&self, role: &str) -> Option<u64> {
        self.tallies.of(role)
    }

    /// Returns a principal's rights, or `None` if authentication is enabled and the principal is unknown or expired.
    #[must_use]
    pub fn rights(&self, who: &Principal, now: Timestamp) -> Option<&Arc<Rights>> {
        if !self.is_closed || &*who.0 == CLUSTER {
            return Some(&self.all);
        }
        self.configured_rights(who, now)
    }

    /// What the principal's roles allow, whether or not authentication is enabled. `None` if it is unknown or has
    /// expired.
    #[must_use]
    pub fn configured_rights(&self, who: &Principal, now: Timestamp) -> Option<&Arc<Rights>> {
        let holder = self.holders.get(who).filter(|it| it.expires.is_none_or(|end| now < end))?;
        let rights = || Rights::of(&self.roles_of(who).map(|(_, role)| role).collect::<Vec<_>>());
        let shared = || self.alike[&holder.roles].rights.get_or_init(|| Arc::new(rights())).clone();
        Some(holder.rights.get_or_init(shared))
    }

    pub(super) fn is_admin(&self, who: &Principal) -> bool {
        self.holders.get(who).is_some_and(|it| it.roles.iter().any(|role| self.ruling.contains(role)))
    }

    /// Returns whether some administrator has a password or a token that does not expire.
    pub(super) fn has_a_way_in(&self) -> bool {
        let by_password = self.holders.iter().filter(|(_, it)| it.password.is_some()).map(|(who, _)| who);
        let by_token = self.bearers.values().filter(|it| it.expires.is_none()).map(|it| &it.principal);
        by_password.chain(by_token).any(|who| self.is_admin(who))
    }

    /// Returns whether `who` is a user without a password or token, which can only have used a client certificate.
    pub(super) fn has_only_a_name(&self, who: &Principal) -> bool {
        self.holders.get(who).is_some_and(|it| it.password.is_none())
            && !self.bearers.values().any(|it| it.principal == *who)
    }

    pub(super) fn has_an_admin_user(&self) -> bool {
        self.holders.keys().any(|who| who.user_name().is_some() && self.is_admin(who))
    }

    /// Rejects a write of `bytes` if it would exceed the byte limit of one of the principal's roles.
    pub(crate) fn make_room(&self, who: &Principal, bytes: u64) -> Result<(), Denial> {
        if self.tallies.is_empty() || !self.is_closed {
            return Ok(());
        }
        let is_full = |name, most: &u64| self.tallies.of(name).unwrap_or(0).saturating_add(bytes) > *most;
        let full =
            self.roles_of(who).find_map(|(name, role)| role.limits.bytes.filter(|most| is_full(name, most)));
        full.map_or(Ok(()), |most| Err(Denial::Limit("bytes".into(), most)))
    }

    /// Builds the index from existing keys.
    pub(crate) fn of(keys: &Keys) -> Self {
        let mut policy = Self::default();
        for (key, record) in keys.front(Key::new(Family::ACCESS, &[])) {
            policy.take(key, None, Some(record), keys);
        }
        policy
    }

    /// Updates the index after one key has changed. `keys` already includes the change.
    pub(crate) fn replaced(
        &mut self,
        key: &Key,
        previous: Option<&Record>,
        record: Option<&Record>,
        keys: &Keys,
    ) {
        if key.family() == Family::ACCESS {
            self.take(key, previous, record, keys);
        } else {
            self.tallies.replaced(key, previous, record);
        }
    }

    /// Updates the index for a key of [`ResourceType::AUTH`].
    fn take(&mut self, key: &Key, previous: Option<&Record>, record: Option<&Record>, keys: &Keys) {
        let Some((kind, name)) = Kind::of(key) else { return };
        let value = record.map(|record| &*record.value);
        self.edition = Edition::default();
        match kind {
            Kind::Closed => self.is_closed = value.is_some(),
            Kind::Role => self.set_role(name, value.map(decoded), keys),
            Kind::User => {
                let holder = |User { roles, password }| Holder {
                    roles,
                    password,
                    expires: None,
                    rights: OnceLock::new(),
                };
                self.set_holder(Principal::user(name), value.map(decoded).map(holder));
            }
            Kind::Token | Kind::Login => {
                if let Some(previous) = previous {
                    let old: Token = decoded(&previous.value);
                    for digest in old.previous.iter().map(|(digest, _)| digest).chain([&old.digest]) {
                        self.bearers.remove(digest);
                    }
                }
                self.set_token(key, name, value.map(decoded));
            }
        }
    }

    fn set_role(&mut self, name: &str, role: Option<Role>, keys: &Keys) {
        self.tallies.set(name, role.as_ref(), keys);
        self.ruling.remove(name);
        self.ruling.extend(role.as_ref().is_some_and(Role::is_admin).then(|| name.into()));
        match role {
            Some(role) => self.roles.insert(name.into(), role),
            None => self.roles.remove(name),
        };
        let has_it = |roles: &[Box<str>]| roles.iter().any(|role| **role == *name);
        let shared = self.alike.iter_mut().filter(|(roles, _)| has_it(roles)).map(|(_, it)| &mut it.rights);
        let at_hand = self.holders.values_mut().filter(|it| has_it(&it.roles)).map(|it| &mut it.rights);
        for rights in shared.chain(at_hand) {
            rights.take();
        }
    }

    fn set_token(&mut self, key: &Key, name: &str, token: Option<Token>) {
        let mut holder = None;
        let is_named = matches!(Kind::of(key), Some((Kind::Token, _)));
        let warn_from = token.as_ref().filter(|_| is_named).and_then(Token::warn_from);
        if let Some(Token { digest, user, roles, expires, made, previous, .. }) = token {
            let principal = user.as_deref().map_or_else(|| Principal::token(name), Principal::user);
            let bearer = Bearer { principal, expires, warn_from, key: key.clone() };
            if let Some((digest, end)) = previous {
                self.bearers
                    .insert(digest, Bearer { expires: Some(end), warn_from: Some(made), ..bearer.clone() });
            }
            self.bearers.insert(digest, bearer);
            holder =
                user.is_none().then(|| Holder { roles, password: None, expires, rights: OnceLock::new() });
        }
        self.set_holder(Principal::token(name), holder);
    }

    fn set_holder(&mut self, who: Principal, holder: Option<Holder>) {
        let before = match holder {
            Some(holder) => {
                self.alike.entry(holder.roles.clone()).or_default().holders += 1;
                self.holders.insert(who, holder)
            }
            None => self.holders.remove(&who),
        };
        if let Some(Entry::Occupied(mut alike)) = before.map(|it| self.alike.entry(it.roles)) {
            alike.get_mut().holders -= 1;
            if alike.get().holders == 0 {
                alike.remove();
            }
        }
    }
}
