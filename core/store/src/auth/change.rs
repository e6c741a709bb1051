//! Applies changes to roles, users and tokens.
//!
//! The changes of one entry are atomic, and never leave authentication enabled without an administrator. They are not
//! checked against the quota, because an operator must be able to log in to free space.

use minicbor::{Decode, Encode};

use super::{
    AccessToken, AuthKeyKind, Denial, Digest, PasswordHash, Role, User, decode_stored, self_service,
};
use crate::cbor;
use crate::command::{Precondition, Principal};
use crate::feature_level::FeatureLevel;
use crate::ids::{Key, Millis, ResourceType};
use crate::mvcc::record::{Cause, ContentType};
use crate::txn::Txn;
use crate::validation::check_precondition;

/// The maximum number of logins per user. A further login ends the oldest one.
pub const MAX_LOGINS: usize = 1_000;

/// One change to the authentication and authorization state.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum AuthChange {
    /// Enables or disables authentication.
    #[n(0)]
    SetEnabled {
        #[n(0)]
        is_enabled: bool,
    },
    /// Create or replace a role.
    #[n(1)]
    Role {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        role: Role,
        #[n(2)]
        precondition: Precondition,
    },
    /// Create or replace a user. A new password ends the user's logins and the tokens that it created for itself.
    #[n(2)]
    User {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        user: User,
        #[n(2)]
        precondition: Precondition,
    },
    /// Create or replace a token, with a TTL that starts now. Creating a token that already exists in identical form
    /// succeeds without a change, so the request can be retried.
    #[n(3)]
    Token {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        token: AccessToken,
        #[n(2)]
        ttl: Option<Millis>,
        #[n(3)]
        precondition: Precondition,
    },
    /// Delete a role, user or token. A role is removed from all users and tokens. A user's tokens are deleted with it.
    #[n(4)]
    Remove(#[n(0)] AuthKeyKind, #[n(1)] Box<str>),
    /// Issue a login token for the calling user, provided that `password` is still its password.
    #[n(5)]
    Login {
        #[n(0)]
        password: PasswordHash,
        #[n(1)]
        digest: Digest,
        #[n(2)]
        ttl: Millis,
    },
    /// End the caller's login that has this digest.
    #[n(6)]
    Logout(#[n(0)] Digest),
    /// Change the calling user's password to `new`, provided that it is still `current`.
    #[n(7)]
    Password {
        #[n(0)]
        current: PasswordHash,
        #[n(1)]
        new: PasswordHash,
    },
    /// Changes nothing, but is rejected if any principal exists.
    #[n(8)]
    RequireNoPrincipals,
    /// Replace the secret of the caller's token. The current secret stays valid for `overlap`.
    #[n(9)]
    Rotate {
        #[n(0)]
        current: Digest,
        #[n(1)]
        new: Digest,
        #[n(2)]
        overlap: Millis,
    },
    /// Create a token for the calling user.
    #[n(10)]
    IssueOwn {
        #[n(0)]
        label: Box<str>,
        #[n(1)]
        digest: Digest,
        #[n(2)]
        ttl: Millis,
    },
    /// Revoke the token with this label that the calling user created for itself.
    #[n(11)]
    RevokeOwn(#[n(0)] Box<str>),
    /// Changes nothing, but is rejected unless the role, user or token meets the precondition.
    #[n(12)]
    Require {
        #[n(0)]
        kind: AuthKeyKind,
        #[n(1)]
        name: Box<str>,
        #[n(2)]
        precondition: Precondition,
    },
}

impl AuthChange {
    /// Returns whether the change affects only the caller.
    pub(super) fn is_self_service(&self) -> bool {
        matches!(
            self,
            Self::Login { .. }
                | Self::Logout(_)
                | Self::Password { .. }
                | Self::Rotate { .. }
                | Self::IssueOwn { .. }
                | Self::RevokeOwn(_)
        )
    }

    /// Whether the state machine accepts the change. Every level accepts any role, so for roles only the proposing node
    /// checks [`Self::required_level`].
    pub(crate) fn applies_at(&self, level: FeatureLevel) -> bool {
        matches!(self, Self::Role { .. }) || level >= self.required_level()
    }

    /// The feature level that this change needs.
    #[must_use]
    pub fn required_level(&self) -> FeatureLevel {
        let is_privilege = |rule: &super::Rule| rule.names.first().resource_type() == ResourceType::AUTH;
        match self {
            Self::Rotate { .. } | Self::IssueOwn { .. } | Self::RevokeOwn(_) => FeatureLevel::WAITER_EVICTION,
            Self::Require { .. } => FeatureLevel::FORWARDING,
            Self::Role { role, .. } if role.limits.write_rate.is_some() => FeatureLevel::HISTORY_ARCHIVE,
            Self::Role { role, .. } if role.rules.iter().any(is_privilege) => FeatureLevel::WAITER_EVICTION,
            _ => FeatureLevel::ACCESS_CONTROL,
        }
    }
}

impl Txn<'_> {
    pub(crate) fn apply_auth_changes(
        &mut self,
        principal: &Principal,
        changes: Vec<AuthChange>,
    ) -> Result<(), Denial> {
        if changes.iter().all(AuthChange::is_self_service) {
            return changes.into_iter().try_for_each(|change| apply(self, principal, change));
        }

        // The store cannot know who has a client certificate. It assumes one only if the caller is using one now, or if
        // the cluster already depended on certificates alone.
        let policy = &self.state.policy;
        let uses_certificate = policy.is_certificate_only(principal);
        let was_certificate_only = policy.is_auth_enabled() && !policy.has_admin_credential();
        changes.into_iter().try_for_each(|change| apply(self, principal, change))?;

        let policy = &self.state.policy;
        let by_certificate = || {
            (uses_certificate && policy.is_admin(principal))
                || (was_certificate_only && policy.has_admin_user())
        };
        if !policy.is_auth_enabled() || policy.has_admin_credential() || by_certificate() {
            Ok(())
        } else {
            Err(Denial::LastAdmin)
        }
    }
}

fn apply(txn: &mut Txn<'_>, principal: &Principal, change: AuthChange) -> Result<(), Denial> {
    match change {
        AuthChange::RequireNoPrincipals if txn.state.policy.is_empty() => {}
        AuthChange::RequireNoPrincipals => return Err(Denial::Conflict(AuthKeyKind::Enabled, "".into())),
        AuthChange::SetEnabled { is_enabled: true } => put_if_changed(txn, AuthKeyKind::Enabled.key(""), &()),
        AuthChange::SetEnabled { is_enabled: false } => {
            txn.delete(&AuthKeyKind::Enabled.key(""), Cause::Command);
        }
        AuthChange::Role { name, mut role, precondition } => {
            // Versions that do not know the field drop it when they decode the role.
            role.limits.write_rate.take_if(|_| !txn.level().limits_write_rates());
            let key = checked_key(txn, AuthKeyKind::Role, &name, precondition)?;
            put_if_changed(txn, key, &role);
        }
        AuthChange::User { name, user, precondition } => {
            checked_key(txn, AuthKeyKind::User, &name, precondition)?;
            user.roles
                .iter()
                .try_for_each(|role| require_existing(txn, AuthKeyKind::Role, role).map(drop))?;
            put_user(txn, &name, &user);
        }
        AuthChange::Token { name, token, ttl, precondition } => {
            put_token(txn, name, token, ttl, precondition)?;
        }
        AuthChange::Remove(kind, name) => remove(txn, kind, &name)?,
        AuthChange::Require { kind, name, precondition } => {
            checked_key(txn, kind, &name, precondition)?;
        }
        AuthChange::Rotate { current, new, overlap } => {
            self_service::rotate(txn, principal, current, new, overlap)?;
        }
        AuthChange::IssueOwn { label, digest, ttl } => {
            self_service::issue(txn, principal, &label, digest, ttl)?;
        }
        AuthChange::RevokeOwn(label) => self_service::revoke(txn, principal, &label)?,
        AuthChange::Login { password, digest, ttl } => {
            login(txn, verify_password(txn, principal, password)?, digest, ttl);
        }
        AuthChange::Logout(digest) => logout(txn, principal, &digest),
        AuthChange::Password { current: before, new: password } => {
            let name = verify_password(txn, principal, before)?;
            let roles = txn.state.policy.roles_of(principal).map(|(name, _)| name.into()).collect();
            put_user(txn, name, &User { roles, password: Some(password) });
        }
    }
    Ok(())
}

fn put_token(
    txn: &mut Txn<'_>,
    name: Box<str>,
    token: AccessToken,
    ttl: Option<Millis>,
    precondition: Precondition,
) -> Result<(), Denial> {
    if txn.state.policy.token(&token.digest).is_some_and(|it| it.key != AuthKeyKind::Token.key(&name)) {
        return Err(Denial::Conflict(AuthKeyKind::Login, name));
    }

    let is_same = |it: AccessToken| {
        let span = it.expires.map(|end| end.since(it.created_at));
        (it.digest, &it.user, &it.roles, span) == (token.digest, &token.user, &token.roles, ttl)
            && it.expires.is_none_or(|end| end > txn.now())
    };
    if precondition == Precondition::Absent
        && txn.get(&AuthKeyKind::Token.key(&name)).is_some_and(|it| is_same(decode_stored(&it.value)))
    {
        return Ok(());
    }

    let key = checked_key(txn, AuthKeyKind::Token, &name, precondition)?;
    token.roles.iter().try_for_each(|role| require_existing(txn, AuthKeyKind::Role, role).map(drop))?;
    token.user.iter().try_for_each(|user| require_existing(txn, AuthKeyKind::User, user).map(drop))?;

    let made = txn.now();
    put_if_changed(
        txn,
        key,
        &AccessToken { created_at: made, expires: ttl.map(|ttl| made.after(ttl)), ..token },
    );
    Ok(())
}

/// Returns the calling user's name if `password` is its current password.
fn verify_password<'w>(
    txn: &Txn<'_>,
    principal: &'w Principal,
    password: PasswordHash,
) -> Result<&'w str, Denial> {
    principal
        .user_name()
        .filter(|_| txn.state.policy.password(principal) == Some(password))
        .ok_or(Denial::Unauthenticated)
}

fn put_user(txn: &mut Txn<'_>, name: &str, user: &User) {
    if txn.state.policy.password(&Principal::user(name)) != user.password {
        delete_tokens(txn, login_prefix(name), |_| true);
        self_service::revoke_where(txn, name, |_| true);
    }
    put_if_changed(txn, AuthKeyKind::User.key(name), user);
}

fn login(txn: &mut Txn<'_>, user: &str, digest: Digest, ttl: Millis) {
    let made = txn.now();
    let too_many =
        (txn.view().forward_from_prefix(login_prefix(user)).count() + 1).saturating_sub(MAX_LOGINS);
    for (place, (key, token)) in read_all::<AccessToken>(txn, login_prefix(user)).into_iter().enumerate() {
        if place < too_many || token.expires <= Some(made) {
            txn.delete(&key, Cause::SessionExpired);
        }
    }

    let token = AccessToken {
        created_at: made,
        expires: Some(made.after(ttl)),
        ..AccessToken::new(digest, Some(user.into()), Vec::new())
    };
    put_if_changed(
        txn,
        login_prefix(user).extended(&[format!("{:016x}", txn.revision().0).as_bytes()]),
        &token,
    );
}

fn logout(txn: &mut Txn<'_>, principal: &Principal, digest: &Digest) {
    let bearer = txn.state.policy.token(digest).filter(|it| it.principal == *principal);
    let is_login = |key: &Key| matches!(AuthKeyKind::parse_key(key), Some((AuthKeyKind::Login, _)));
    if let Some(key) = bearer.map(|it| it.key.clone()).filter(is_login) {
        txn.delete(&key, Cause::Command);
    }
}

fn remove(txn: &mut Txn<'_>, kind: AuthKeyKind, name: &str) -> Result<(), Denial> {
    let key = require_existing(txn, kind, name)?;
    txn.delete(&key, Cause::Command);
    if kind == AuthKeyKind::User {
        delete_tokens(txn, login_prefix(name), |_| true);
        delete_tokens(txn, AuthKeyKind::Token.key(""), |token| token.user.as_deref() == Some(name));
    } else if kind == AuthKeyKind::Role {
        for (key, mut user) in read_all::<User>(txn, AuthKeyKind::User.key("")) {
            user.roles.retain(|role| **role != *name);
            put_if_changed(txn, key, &user);
        }
        for (key, mut token) in read_all::<AccessToken>(txn, AuthKeyKind::Token.key("")) {
            token.roles.retain(|role| **role != *name);
            put_if_changed(txn, key, &token);
        }
    }
    Ok(())
}

/// Returns the key prefix of a user's logins.
fn login_prefix(user: &str) -> Key {
    AuthKeyKind::Login.key(user).extended(&[&[0]])
}

pub(super) fn delete_tokens(txn: &mut Txn<'_>, prefix: Key, ends: impl Fn(&AccessToken) -> bool) {
    for (key, token) in read_all::<AccessToken>(txn, prefix) {
        if ends(&token) {
            txn.delete(&key, Cause::Command);
        }
    }
}

pub(super) fn read_all<T: for<'b> Decode<'b, ()>>(txn: &Txn<'_>, prefix: Key) -> Vec<(Key, T)> {
    txn.view()
        .forward_from_prefix(prefix)
        .map(|(key, record)| (key.clone(), decode_stored(&record.value)))
        .collect()
}

/// Writes a key, unless it already has this value.
pub(super) fn put_if_changed(txn: &mut Txn<'_>, key: Key, value: &impl Encode<()>) {
    let value = cbor::to_vec(value);
    if txn.get(&key).is_none_or(|record| *record.value != *value) {
        txn.put(key, value.into(), ContentType::Binary, None);
    }
}

fn require_existing(txn: &Txn<'_>, kind: AuthKeyKind, name: &str) -> Result<Key, Denial> {
    checked_key(txn, kind, name, Precondition::Present)
}

fn checked_key(
    txn: &Txn<'_>,
    kind: AuthKeyKind,
    name: &str,
    precondition: Precondition,
) -> Result<Key, Denial> {
    let key = kind.key(name);
    match (check_precondition(&key, precondition, txn.get(&key)), precondition) {
        (Ok(()), _) => Ok(key),
        (Err(_), Precondition::Present) => Err(Denial::NotFound(kind, name.into())),
        (Err(_), _) => Err(Denial::Conflict(kind, name.into())),
    }
}
