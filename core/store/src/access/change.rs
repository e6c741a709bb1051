//! Applies changes to roles, users and tokens.
//!
//! The changes of one entry are atomic, and never leave authentication enabled without an administrator. They are not
//! checked against the quota, because an operator must be able to log in to free space.

use minicbor::{Decode, Encode};

use super::{Denial, Digest, Kind, Password, Role, Token, User, decoded, self_service};
use crate::command::{Precondition, Principal};
use crate::ids::{Family, Key, Millis};
use crate::level::Level;
use crate::operations::check_precondition;
use crate::record::{Cause, ContentType};
use crate::txn::Txn;

/// The maximum number of logins per user. A further login ends the oldest one.
pub const LOGINS: usize = 1_000;

/// One change to the authentication and authorization state.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Change {
    /// Enable (`true`) or disable authentication.
    #[n(0)]
    Close(#[n(0)] bool),
    /// Create or replace a role.
    #[n(1)]
    Role(#[n(0)] Box<str>, #[n(1)] Role, #[n(2)] Precondition),
    /// Create or replace a user. A new password ends the user's logins and the tokens that it created for itself.
    #[n(2)]
    User(#[n(0)] Box<str>, #[n(1)] User, #[n(2)] Precondition),
    /// Create or replace a token, with a TTL that starts now. Creating a token that already exists in identical form
    /// succeeds without a change, so the request can be retried.
    #[n(3)]
    Token(#[n(0)] Box<str>, #[n(1)] Token, #[n(2)] Option<Millis>, #[n(3)] Precondition),
    /// Delete a role, user or token. A role is removed from all users and tokens. A user's tokens are deleted with it.
    #[n(4)]
    Remove(#[n(0)] Kind, #[n(1)] Box<str>),
    /// Issue a login token for the calling user, provided that this is still its password.
    #[n(5)]
    Login(#[n(0)] Password, #[n(1)] Digest, #[n(2)] Millis),
    /// End the caller's login that has this digest.
    #[n(6)]
    Logout(#[n(0)] Digest),
    /// Change the calling user's password to the second hash, provided that it is still the first.
    #[n(7)]
    Password(#[n(0)] Password, #[n(1)] Password),
    /// Changes nothing, but is rejected if any principal exists.
    #[n(8)]
    First,
    /// Replace the secret of the caller's token: the current secret, the new one, and how long the current one stays
    /// valid.
    #[n(9)]
    Rotate(#[n(0)] Digest, #[n(1)] Digest, #[n(2)] Millis),
    /// Create a token for the calling user: its label, secret and lifetime.
    #[n(10)]
    IssueOwn(#[n(0)] Box<str>, #[n(1)] Digest, #[n(2)] Millis),
    /// Revoke the token with this label that the calling user created for itself.
    #[n(11)]
    RevokeOwn(#[n(0)] Box<str>),
}

impl Change {
    /// Returns whether the change affects only the caller.
    pub(super) fn is_own(&self) -> bool {
        matches!(
            self,
            Self::Login(..)
                | Self::Logout(_)
                | Self::Password(..)
                | Self::Rotate(..)
                | Self::IssueOwn(..)
                | Self::RevokeOwn(_)
        )
    }

    /// Whether the state machine accepts the change. Level 6 stores any role, so at that level only the proposing node
    /// checks [`Self::required_level`].
    pub(crate) fn applies_at(&self, level: Level) -> bool {
        matches!(self, Self::Role(..)) || level >= self.level()
    }

    /// The feature level that this change needs.
    #[must_use]
    pub fn level(&self) -> Level {
        let is_privilege = |rule: &super::Rule| rule.names.first().family() == Family::ACCESS;
        match self {
            Self::Rotate(..) | Self::IssueOwn(..) | Self::RevokeOwn(_) => Level::SEVEN,
            Self::Role(_, role, _) if role.rules.iter().any(is_privilege) => Level::SEVEN,
            _ => Level::SIX,
        }
    }
}

impl Txn<'_> {
    pub(crate) fn change_access(&mut self, who: &Principal, changes: Vec<Change>) -> Result<(), Denial> {
        if changes.iter().all(Change::is_own) {
            return changes.into_iter().try_for_each(|change| apply(self, who, change));
        }
        // The store cannot know who has a client certificate. It assumes one only if the caller is using one now, or if
        // the cluster already depended on certificates alone.
        let policy = &self.state.policy;
        let (shows_one, is_left_to_one) =
            (policy.has_only_a_name(who), policy.is_closed() && !policy.has_a_way_in());
        changes.into_iter().try_for_each(|change| apply(self, who, change))?;
        let policy = &self.state.policy;
        let by_certificate =
            || (shows_one && policy.is_admin(who)) || (is_left_to_one && policy.has_an_admin_user());
        if !policy.is_closed() || policy.has_a_way_in() || by_certificate() {
            Ok(())
        } else {
            Err(Denial::LastAdmin)
        }
    }
}

fn apply(txn: &mut Txn<'_>, who: &Principal, change: Change) -> Result<(), Denial> {
    match change {
        Change::First if txn.state.policy.is_empty() => {}
        Change::First => return Err(Denial::Other(Kind::Closed, "".into())),
        Change::Close(true) => keep(txn, Kind::Closed.key(""), &()),
        Change::Close(false) => drop(txn.delete(&Kind::Closed.key(""), Cause::Command)),
        Change::Role(name, role, precondition) => {
            let key = expected(txn, Kind::Role, &name, precondition)?;
            keep(txn, key, &role);
        }
        Change::User(name, user, precondition) => {
            expected(txn, Kind::User, &name, precondition)?;
            user.roles.iter().try_for_each(|role| there(txn, Kind::Role, role).map(drop))?;
            keep_user(txn, &name, &user);
        }
        Change::Token(name, token, ttl, precondition) => {
            if txn.state.policy.bearer(&token.digest).is_some_and(|it| it.key != Kind::Token.key(&name)) {
                return Err(Denial::Other(Kind::Login, name));
            }
            let is_same = |it: Token| {
                let span = it.expires.map(|end| end.since(it.made));
                (it.digest, &it.user, &it.roles, span) == (token.digest, &token.user, &token.roles, ttl)
                    && it.expires.is_none_or(|end| end > txn.now())
            };
            if precondition == Precondition::Absent
                && txn.get(&Kind::Token.key(&name)).is_some_and(|it| is_same(decoded(&it.value)))
            {
                return Ok(());
            }
            let key = expected(txn, Kind::Token, &name, precondition)?;
            token.roles.iter().try_for_each(|role| there(txn, Kind::Role, role).map(drop))?;
            token.user.iter().try_for_each(|user| there(txn, Kind::User, user).map(drop))?;
            let made = txn.now();
            keep(txn, key, &Token { made, expires: ttl.map(|ttl| made.after(ttl)), ..token });
        }
        Change::Remove(kind, name) => remove(txn, kind, &name)?,
        Change::Rotate(current, new, overlap) => self_service::rotate(txn, who, current, new, overlap)?,
        Change::IssueOwn(label, digest, ttl) => self_service::issue(txn, who, &label, digest, ttl)?,
        Change::RevokeOwn(label) => self_service::revoke(txn, who, &label)?,
        Change::Login(password, digest, ttl) => login(txn, proven(txn, who, password)?, digest, ttl),
        Change::Logout(digest) => {
            let bearer = txn.state.policy.bearer(&digest).filter(|it| it.principal == *who);
            let is_login = |key: &Key| matches!(Kind::of(key), Some((Kind::Login, _)));
            if let Some(key) = bearer.map(|it| it.key.clone()).filter(is_login) {
                txn.delete(&key, Cause::Command);
            }
        }
        Change::Password(before, password) => {
            let name = proven(txn, who, before)?;
            let roles = txn.state.policy.roles_of(who).map(|(name, _)| name.into()).collect();
            keep_user(txn, name, &User { roles, password: Some(password) });
        }
    }
    Ok(())
}

/// Returns the calling user's name if `password` is its current password.
fn proven<'w>(txn: &Txn<'_>, who: &'w Principal, password: Password) -> Result<&'w str, Denial> {
    who.user_name().filter(|_| txn.state.policy.password(who) == Some(password)).ok_or(Denial::Stranger)
}

fn keep_user(txn: &mut Txn<'_>, name: &str, user: &User) {
    if txn.state.policy.password(&Principal::user(name)) != user.password {
        end_tokens(txn, logins(name), |_| true);
        self_service::revoke_where(txn, name, |_| true);
    }
    keep(txn, Kind::User.key(name), user);
}

fn login(txn: &mut Txn<'_>, user: &str, digest: Digest, ttl: Millis) {
    let made = txn.now();
    let too_many = (txn.view().front(logins(user)).count() + 1).saturating_sub(LOGINS);
    for (place, (key, token)) in all::<Token>(txn, logins(user)).into_iter().enumerate() {
        if place < too_many || token.expires <= Some(made) {
            txn.delete(&key, Cause::SessionExpired);
        }
    }
    let token =
        Token { made, expires: Some(made.after(ttl)), ..Token::new(digest, Some(user.into()), Vec::new()) };
    keep(txn, logins(user).within(&[format!("{:016x}", txn.revision().0).as_bytes()]), &token);
}

fn remove(txn: &mut Txn<'_>, kind: Kind, name: &str) -> Result<(), Denial> {
    let key = there(txn, kind, name)?;
    txn.delete(&key, Cause::Command);
    if kind == Kind::User {
        end_tokens(txn, logins(name), |_| true);
        end_tokens(txn, Kind::Token.key(""), |token| token.user.as_deref() == Some(name));
    } else if kind == Kind::Role {
        for (key, mut user) in all::<User>(txn, Kind::User.key("")) {
            user.roles.retain(|role| **role != *name);
            keep(txn, key, &user);
        }
        for (key, mut token) in all::<Token>(txn, Kind::Token.key("")) {
            token.roles.retain(|role| **role != *name);
            keep(txn, key, &token);
        }
    }
    Ok(())
}

/// Returns the key prefix of a user's logins.
fn logins(user: &str) -> Key {
    Kind::Login.key(user).within(&[&[0]])
}

pub(super) fn end_tokens(txn: &mut Txn<'_>, prefix: Key, ends: impl Fn(&Token) -> bool) {
    for (key, token) in all::<Token>(txn, prefix) {
        if ends(&token) {
            txn.delete(&key, Cause::Command);
        }
    }
}

pub(super) fn all<T: for<'b> Decode<'b, ()>>(txn: &Txn<'_>, prefix: Key) -> Vec<(Key, T)> {
    txn.view().front(prefix).map(|(key, record)| (key.clone(), decoded(&record.value))).collect()
}

/// Writes a key, unless it already has this value.
pub(super) fn keep(txn: &mut Txn<'_>, key: Key, value: &impl Encode<()>) {
    let value = minicbor::to_vec(value).expect("writing to memory cannot fail");
    if txn.get(&key).is_none_or(|record| *record.value != *value) {
        txn.put(key, value.into(), ContentType::Binary, None);
    }
}

fn there(txn: &Txn<'_>, kind: Kind, name: &str) -> Result<Key, Denial> {
    expected(txn, kind, name, Precondition::Present)
}

fn expected(txn: &Txn<'_>, kind: Kind, name: &str, precondition: Precondition) -> Result<Key, Denial> {
    let key = kind.key(name);
    match (check_precondition(&key, precondition, txn.get(&key)), precondition) {
        (Ok(()), _) => Ok(key),
        (Err(_), Precondition::Present) => Err(Denial::Missing(kind, name.into())),
        (Err(_), _) => Err(Denial::Other(kind, name.into())),
    }
}
