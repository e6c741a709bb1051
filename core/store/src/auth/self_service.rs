//! Applies token changes that need no administrator: rotating one's own token, and creating or revoking a user's own
//! tokens. Requires feature level 7.
//!
//! Neither creates a principal, so roles, limits and sessions stay the same. Both secrets of a rotated token are in one
//! record, so revoking or replacing the token ends both.

use super::change::{delete_tokens, put_if_changed, read_all};
use super::{AccessToken, AuthKeyKind, CredentialId, Denial, Digest, Privilege, decode_stored};
use crate::command::Principal;
use crate::ids::{Key, Millis};
use crate::mvcc::record::Cause;
use crate::txn::Txn;

/// The number of unexpired tokens that a user may have created for itself. They are not counted in the storage quota.
pub const MAX_OWN_TOKENS: usize = 100;

/// The name of a token that a user creates for itself. The prefix keeps users from taking or probing other names.
#[must_use]
pub fn own_token_name(user: &str, label: &str) -> String {
    format!("{user}.{label}")
}

fn own_key(user: &str, label: &str) -> Key {
    AuthKeyKind::Token.key(&own_token_name(user, label))
}

fn read(txn: &Txn<'_>, key: &Key) -> Option<AccessToken> {
    txn.get(key).map(|record| decode_stored(&record.value))
}

fn check_unused(txn: &Txn<'_>, digest: &Digest) -> Result<(), Denial> {
    txn.state.policy.token(digest).map_or(Ok(()), |_| Err(Denial::Conflict(AuthKeyKind::Login, "".into())))
}

/// An access token must not create or revoke its user's other tokens. The node that receives the request checks this
/// too, but its state may be older: a rotation can remove a secret and bring it back.
fn check_no_access_token(txn: &Txn<'_>) -> Result<(), Denial> {
    let Some(CredentialId::Token(digest)) = &txn.state.credential else { return Ok(()) };
    match txn.state.policy.token(digest).and_then(|it| AuthKeyKind::parse_key(&it.key)) {
        Some((AuthKeyKind::Login, _)) => Ok(()),
        _ => Err(Denial::MissingPermission(super::RequiredPermission::admin())),
    }
}

pub(super) fn rotate(
    txn: &mut Txn<'_>,
    principal: &Principal,
    current: Digest,
    new: Digest,
    overlap: Millis,
) -> Result<(), Denial> {
    let policy = &txn.state.policy;
    let now = txn.now();
    let bearer = policy
        .token(&current)
        .filter(|it| it.principal == *principal && it.expires.is_none_or(|end| now < end));
    let key = bearer
        .map(|it| it.key.clone())
        .filter(|key| matches!(AuthKeyKind::parse_key(key), Some((AuthKeyKind::Token, _))));
    let (mut token, key) =
        key.and_then(|key| Some((read(txn, &key)?, key))).ok_or(Denial::Unauthenticated)?;

    if token.digest == new {
        // A retry of a rotation that has been applied.
        return Ok(());
    }
    if token.digest != current {
        // A secret that was replaced, perhaps because it leaked, must not take the token back.
        return Err(Denial::MissingPermission(super::RequiredPermission::admin()));
    }
    check_unused(txn, &new)?;

    let until = token.expires.map_or(now.after(overlap), |end| end.min(now.after(overlap)));
    token.previous = (until > now).then_some((current, until));
    token.digest = new;
    if policy
        .configured_rights(principal, now)
        .is_some_and(|it| it.allows(&Privilege::RenewToken.permission()))
    {
        token.expires = token.expires.map(|end| now.after(end.since(token.created_at)));
        token.created_at = now;
    }

    put_if_changed(txn, key, &token);
    Ok(())
}

pub(super) fn issue(
    txn: &mut Txn<'_>,
    principal: &Principal,
    label: &str,
    digest: Digest,
    ttl: Millis,
) -> Result<(), Denial> {
    check_no_access_token(txn)?;
    let user = principal
        .user_name()
        .filter(|_| txn.state.policy.has_principal(principal))
        .ok_or(Denial::Unauthenticated)?;

    let key = own_key(user, label);
    let made = txn.now();
    revoke_where(txn, user, |token| token.expires <= Some(made));
    match read(txn, &key) {
        Some(token) if token.digest == digest && token.issuer.as_deref() == Some(user) => return Ok(()),
        Some(_) => return Err(Denial::Conflict(AuthKeyKind::Token, own_token_name(user, label).into())),
        None => check_unused(txn, &digest)?,
    }

    let existing = read_all::<AccessToken>(txn, own_key(user, ""));
    if existing.iter().filter(|(_, it)| it.issuer.as_deref() == Some(user)).count() >= MAX_OWN_TOKENS {
        return Err(Denial::LimitExceeded("own_tokens".into(), MAX_OWN_TOKENS as u64));
    }

    let token = AccessToken::new(digest, Some(user.into()), Vec::new());
    put_if_changed(
        txn,
        key,
        &AccessToken { created_at: made, expires: Some(made.after(ttl)), issuer: Some(user.into()), ..token },
    );
    Ok(())
}

pub(super) fn revoke(txn: &mut Txn<'_>, principal: &Principal, label: &str) -> Result<(), Denial> {
    check_no_access_token(txn)?;
    let user = principal.user_name().ok_or(Denial::Unauthenticated)?;
    let key = own_key(user, label);
    if read(txn, &key).is_none_or(|token| token.issuer.as_deref() != Some(user)) {
        return Err(Denial::NotFound(AuthKeyKind::Token, own_token_name(user, label).into()));
    }
    txn.delete(&key, Cause::Command);
    Ok(())
}

/// Revoke the matching tokens among those that a user created for itself.
pub(super) fn revoke_where(txn: &mut Txn<'_>, user: &str, matches: impl Fn(&AccessToken) -> bool) {
    delete_tokens(txn, own_key(user, ""), |token| token.issuer.as_deref() == Some(user) && matches(token));
}
