//! Applies token changes that need no administrator: rotating one's own token, and creating or revoking a user's own
//! tokens. Requires feature level 7.
//!
//! Neither creates a principal, so roles, limits and sessions stay the same. Both secrets of a rotated token are in one
//! record, so revoking or replacing the token ends both.

use super::change::{all, end_tokens, keep};
use super::{Basis, Denial, Digest, Kind, Privilege, Token, decoded};
use crate::command::Principal;
use crate::ids::{Key, Millis};
use crate::record::Cause;
use crate::txn::Txn;

/// The number of unexpired tokens that a user may have created for itself. They are not counted in the storage quota.
pub const OWN_TOKENS: usize = 100;

/// The name of a token that a user creates for itself. The prefix keeps users from taking or probing other names.
#[must_use]
pub fn own_token_name(user: &str, label: &str) -> String {
    format!("{user}.{label}")
}

fn own_key(user: &str, label: &str) -> Key {
    Kind::Token.key(&own_token_name(user, label))
}

fn read(txn: &Txn<'_>, key: &Key) -> Option<Token> {
    txn.get(key).map(|record| decoded(&record.value))
}

fn check_unused(txn: &Txn<'_>, digest: &Digest) -> Result<(), Denial> {
    txn.state.policy.bearer(digest).map_or(Ok(()), |_| Err(Denial::Other(Kind::Login, "".into())))
}

/// An access token must not create or revoke its user's other tokens. The node that receives the request checks this
/// too, but its state may be older: a rotation can remove a secret and bring it back.
fn check_no_access_token(txn: &Txn<'_>) -> Result<(), Denial> {
    let Some(Basis::Token(digest)) = &txn.state.basis else { return Ok(()) };
    match txn.state.policy.bearer(digest).and_then(|it| Kind::of(&it.key)) {
        Some((Kind::Login, _)) => Ok(()),
        _ => Err(Denial::Lacks(super::Need::everything())),
    }
}

pub(super) fn rotate(
    txn: &mut Txn<'_>,
    who: &Principal,
    current: Digest,
    new: Digest,
    overlap: Millis,
) -> Result<(), Denial> {
    let (policy, now) = (&txn.state.policy, txn.now());
    let bearer =
        policy.bearer(&current).filter(|it| it.principal == *who && it.expires.is_none_or(|end| now < end));
    let key = bearer.map(|it| it.key.clone()).filter(|key| matches!(Kind::of(key), Some((Kind::Token, _))));
    let (mut token, key) = key.and_then(|key| Some((read(txn, &key)?, key))).ok_or(Denial::Stranger)?;
    if token.digest == new {
        // A retry of a rotation that has been applied.
        return Ok(());
    }
    if token.digest != current {
        // A secret that was replaced, perhaps because it leaked, must not take the token back.
        return Err(Denial::Lacks(super::Need::everything()));
    }
    check_unused(txn, &new)?;
    let until = token.expires.map_or(now.after(overlap), |end| end.min(now.after(overlap)));
    token.previous = (until > now).then_some((current, until));
    token.digest = new;
    if policy.configured_rights(who, now).is_some_and(|it| it.allow(&Privilege::RenewToken.need())) {
        token.expires = token.expires.map(|end| now.after(end.since(token.made)));
        token.made = now;
    }
    keep(txn, key, &token);
    Ok(())
}

pub(super) fn issue(
    txn: &mut Txn<'_>,
    who: &Principal,
    label: &str,
    digest: Digest,
    ttl: Millis,
) -> Result<(), Denial> {
    check_no_access_token(txn)?;
    let user = who.user_name().filter(|_| txn.state.policy.knows(who)).ok_or(Denial::Stranger)?;
    let (key, made) = (own_key(user, label), txn.now());
    revoke_where(txn, user, |token| token.expires <= Some(made));
    match read(txn, &key) {
        Some(token) if token.digest == digest && token.issuer.as_deref() == Some(user) => return Ok(()),
        Some(_) => return Err(Denial::Other(Kind::Token, own_token_name(user, label).into())),
        None => check_unused(txn, &digest)?,
    }
    let existing = all::<Token>(txn, own_key(user, ""));
    if existing.iter().filter(|(_, it)| it.issuer.as_deref() == Some(user)).count() >= OWN_TOKENS {
        return Err(Denial::Limit("own_tokens".into(), OWN_TOKENS as u64));
    }
    let token = Token::new(digest, Some(user.into()), Vec::new());
    keep(txn, key, &Token { made, expires: Some(made.after(ttl)), issuer: Some(user.into()), ..token });
    Ok(())
}

pub(super) fn revoke(txn: &mut Txn<'_>, who: &Principal, label: &str) -> Result<(), Denial> {
    check_no_access_token(txn)?;
    let user = who.user_name().ok_or(Denial::Stranger)?;
    let key = own_key(user, label);
    if read(txn, &key).is_none_or(|token| token.issuer.as_deref() != Some(user)) {
        return Err(Denial::Missing(Kind::Token, own_token_name(user, label).into()));
    }
    txn.delete(&key, Cause::Command);
    Ok(())
}

/// Revoke the matching tokens among those that a user created for itself.
pub(super) fn revoke_where(txn: &mut Txn<'_>, user: &str, matches: impl Fn(&Token) -> bool) {
    end_tokens(txn, own_key(user, ""), |token| token.issuer.as_deref() == Some(user) && matches(token));
}
