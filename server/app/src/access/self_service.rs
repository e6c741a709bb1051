//! Token changes that need no administrator: a token rotates itself, and a user manages its own tokens.

use coracle_api::{Code, Span};
use coracle_store::Millis;
use coracle_store::access::{Basis, Change, Denial, Digest, Kind, Token, own_token_name};

use super::admin::{self, TOKEN_TTL};
use super::{Pass, denied};
use crate::{App, Caller, Done, Fault};

const OVERLAP: Span = Span::from_millis_saturating(3_600_000);

/// The name and digest of the request's token, unless the request used a login, a password or a certificate.
#[must_use]
pub fn token_of(app: &App, pass: &Pass) -> Option<(String, Digest)> {
    let Some(Basis::Token(digest)) = pass.known.as_ref()?.basis else { return None };
    admin::look(app, |_, policy| match Kind::of(&policy.bearer(&digest)?.key)? {
        (Kind::Token, name) => Some((name.to_owned(), digest)),
        _ => None,
    })
}

/// Replace the secret of the request's token. Returns the token's name.
///
/// # Errors
/// The request has no token or used a secret that was already replaced, or the write fails.
pub async fn rotate(
    app: &App,
    pass: &Pass,
    caller: Caller,
    new: Digest,
    overlap: Option<Span>,
) -> Result<Done<String>, Fault> {
    let Some((name, current)) = token_of(app, pass) else {
        let detail = "only an access token can be rotated, not a login, a password or a certificate; authenticate with the token itself";
        return Err(Fault::new(Code::InvalidArgument, detail));
    };
    let change = Change::Rotate(current, new, Millis(overlap.unwrap_or(OVERLAP).as_millis()));
    match admin::propose(app, caller, vec![change]).await? {
        Ok(done) => Ok(done.map(|()| name)),
        Err(Denial::Lacks(_)) => Err(Fault::new(
            Code::PermissionDenied,
            format!(
                "this secret was already replaced; only the token's newest secret can rotate it name={name}"
            ),
        )),
        Err(denial) => Err(denied(&denial)),
    }
}

/// The calling user, and the label in `given`, which may be a token's full name.
///
/// A token or certificate is not enough: a token created with it would outlive its revocation.
fn user_and_label<'a>(app: &App, pass: &'a Pass, given: &'a str) -> Result<(&'a str, &'a str), Fault> {
    let has_password =
        pass.known.as_ref().is_some_and(|it| it.basis.is_some()) && token_of(app, pass).is_none();
    let Some(user) = pass.principal.user_name().filter(|_| has_password) else {
        let detail = "a user needs its password or a login to create or revoke its own tokens; a token can only rotate itself";
        return Err(Fault::new(Code::PermissionDenied, detail));
    };
    let label = given.strip_prefix(&own_token_name(user, "")).filter(|it| !it.is_empty());
    Ok((user, label.unwrap_or(given)))
}

/// Create a token for the calling user. Returns its name.
///
/// # Errors
/// The caller did not use a password, the name is in use, a limit is exceeded, or the write fails.
pub async fn issue(
    app: &App,
    pass: &Pass,
    caller: Caller,
    label: &str,
    digest: Digest,
    ttl: Option<Span>,
) -> Result<Done<Box<str>>, Fault> {
    let (user, label) = user_and_label(app, pass, label)?;
    let (name, ttl) = (admin::name(&own_token_name(user, label))?, ttl.unwrap_or(TOKEN_TTL));
    if *name != own_token_name(user, label) {
        let detail = "the token's name must not start with a combining character";
        return Err(Fault::new(Code::InvalidArgument, detail));
    }
    if ttl.is_zero() || ttl > TOKEN_TTL {
        let detail =
            format!("ttl must be more than 0 and at most {TOKEN_TTL} for a user's own token ttl={ttl}");
        return Err(Fault::new(Code::InvalidArgument, detail));
    }
    let change = Change::IssueOwn(label.into(), digest, Millis(ttl.as_millis()));
    Ok(admin::change(app, caller, vec![change]).await?.map(|()| name))
}

/// Revoke a token that the calling user created for itself.
///
/// # Errors
/// The caller did not use a password or has no such token, or the write fails.
pub async fn revoke(app: &App, pass: &Pass, caller: Caller, label: &str) -> Result<Done<()>, Fault> {
    let (_, label) = user_and_label(app, pass, label)?;
    admin::change(app, caller, vec![Change::RevokeOwn(label.into())]).await
}

/// The tokens that the calling user created for itself, by name.
#[must_use]
pub fn list(app: &App, pass: &Pass) -> Vec<String> {
    let Some(user) = pass.principal.user_name() else { return Vec::new() };
    let all = admin::look(app, |view, _| admin::all::<Token>(view, Kind::Token, &own_token_name(user, "")));
    all.into_iter().filter(|(_, it)| it.issuer.as_deref() == Some(user)).map(|(name, _)| name).collect()
}
