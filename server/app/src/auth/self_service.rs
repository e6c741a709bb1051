//! Token changes that need no administrator: a token rotates itself, and a user manages its own tokens.

use coracle_api::{ErrorCode, Span};
use coracle_store::Millis;
use coracle_store::auth::{
    AccessToken, AuthChange, AuthKeyKind, CredentialId, Denial, Digest, own_token_name,
};

use super::admin::{self, TOKEN_TTL};
use super::{AuthContext, denial_error};
use crate::{ApiError, App, AppReply, Caller};

const OVERLAP: Span = Span::from_millis_saturating(3_600_000);

/// The name and digest of the request's token, unless the request used a login, a password or a certificate.
#[must_use]
pub fn token_of(app: &App, auth: &AuthContext) -> Option<(String, Digest)> {
    let Some(CredentialId::Token(digest)) = auth.authenticated.as_ref()?.basis else { return None };
    admin::read_policy(app, |_, policy| match AuthKeyKind::parse_key(&policy.token(&digest)?.key)? {
        (AuthKeyKind::Token, name) => Some((name.to_owned(), digest)),
        _ => None,
    })
}

/// Replace the secret of the request's token. Returns the token's name.
///
/// # Errors
/// The request has no token or used a secret that was already replaced, or the write fails.
pub async fn rotate(
    app: &App,
    auth: &AuthContext,
    caller: Caller,
    new: Digest,
    overlap: Option<Span>,
) -> Result<AppReply<String>, ApiError> {
    let Some((name, current)) = token_of(app, auth) else {
        let detail = "only an access token can be rotated, not a login, a password or a certificate; authenticate with the token itself";
        return Err(ApiError::new(ErrorCode::InvalidArgument, detail));
    };

    let change = AuthChange::Rotate { current, new, overlap: Millis(overlap.unwrap_or(OVERLAP).as_millis()) };
    match admin::propose(app, caller, vec![change]).await? {
        Ok(done) => Ok(done.map(|()| name)),
        Err(Denial::MissingPermission(_)) => Err(ApiError::new(
            ErrorCode::PermissionDenied,
            format!(
                "this secret was already replaced; only the token's newest secret can rotate it name={name}"
            ),
        )),
        Err(denial) => Err(denial_error(&denial)),
    }
}

/// The calling user, and the label in `given`, which may be a token's full name.
///
/// A token or certificate is not enough: a token created with it would outlive its revocation.
fn user_and_label<'a>(
    app: &App,
    auth: &'a AuthContext,
    given: &'a str,
) -> Result<(&'a str, &'a str), ApiError> {
    let has_password =
        auth.authenticated.as_ref().is_some_and(|it| it.basis.is_some()) && token_of(app, auth).is_none();
    let Some(user) = auth.principal.user_name().filter(|_| has_password) else {
        let detail = "a user needs its password or a login to create or revoke its own tokens; a token can only rotate itself";
        return Err(ApiError::new(ErrorCode::PermissionDenied, detail));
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
    auth: &AuthContext,
    caller: Caller,
    label: &str,
    digest: Digest,
    ttl: Option<Span>,
) -> Result<AppReply<Box<str>>, ApiError> {
    let (user, label) = user_and_label(app, auth, label)?;
    let name = admin::validate_name(&own_token_name(user, label))?;
    let ttl = ttl.unwrap_or(TOKEN_TTL);

    if *name != own_token_name(user, label) {
        let detail = "the token's name must not start with a combining character";
        return Err(ApiError::new(ErrorCode::InvalidArgument, detail));
    }
    if ttl.is_zero() || ttl > TOKEN_TTL {
        let detail =
            format!("ttl must be more than 0 and at most {TOKEN_TTL} for a user's own token ttl={ttl}");
        return Err(ApiError::new(ErrorCode::InvalidArgument, detail));
    }

    let change = AuthChange::IssueOwn { label: label.into(), digest, ttl: Millis(ttl.as_millis()) };
    Ok(admin::change(app, caller, vec![change]).await?.map(|()| name))
}

/// Revoke a token that the calling user created for itself.
///
/// # Errors
/// The caller did not use a password or has no such token, or the write fails.
pub async fn revoke(
    app: &App,
    auth: &AuthContext,
    caller: Caller,
    label: &str,
) -> Result<AppReply<()>, ApiError> {
    let (_, label) = user_and_label(app, auth, label)?;
    admin::change(app, caller, vec![AuthChange::RevokeOwn(label.into())]).await
}

/// The tokens that the calling user created for itself, by name.
#[must_use]
pub fn list(app: &App, auth: &AuthContext) -> Vec<String> {
    let Some(user) = auth.principal.user_name() else { return Vec::new() };
    let all = admin::read_policy(app, |view, _| {
        admin::all::<AccessToken>(view, AuthKeyKind::Token, &own_token_name(user, ""))
    });
    all.into_iter().filter(|(_, it)| it.issuer.as_deref() == Some(user)).map(|(name, _)| name).collect()
}
