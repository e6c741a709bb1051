//! Administrative handlers under `/v1/auth`: enable authentication, and create or change roles, users and tokens.
//!
//! Secrets are never part of an idempotency fingerprint, because fingerprints are stored in the log and are fast to
//! compute.

pub mod inspect;
pub mod kept;
pub mod own;

use coracle_api::auth::{self as api, Secret};
use coracle_api::{Code, Problem};
use coracle_app::access::{admin, denied, rules};
use coracle_app::{Caller, Done, Fault};
use coracle_store::access::{Change, Denial, Kind, Limits, Role, Token, User};
use coracle_store::command::Precondition;
use coracle_store::{Revision, Selection};
use http::StatusCode;

use self::kept::{Said, name};
use crate::ask::call::Call;
use crate::door::exit::Noted;
use crate::door::message::Response;
use crate::keys::precondition;
use crate::say::problem::{Answer, bad_body};
use crate::say::respond;

pub const ROLE: &str = r#"{"allow":["write locks/team-a.*"]}"#;

/// Parses the consistency parameters, and waits until this node can read the access configuration.
async fn settle(call: &mut Call) -> Answer<()> {
    let freshness = call.reading()?;
    call.query.done()?;
    call.settle(&Selection::All, freshness).await
}

/// Attaches `detail` to the response, to be written to the audit log as JSON.
fn noted(mut response: Response, detail: &impl serde::Serialize) -> Response {
    response.extensions_mut().insert(Noted(serde_json::to_string(detail).unwrap_or_default(), None));
    response
}

/// `GET /v1/auth/status`
pub async fn status(mut call: Call) -> Answer {
    settle(&mut call).await?;
    Ok(respond::json(StatusCode::OK, call.edge.revision(), &api::Status { closed: call.edge.is_closed() }))
}

/// `PUT /v1/auth/status`
pub async fn set_status(mut call: Call) -> Answer {
    let (status, bytes) = call.required_json::<api::Status>(r#"{"closed":true}"#).await?;
    let caller = call.caller(&bytes)?;
    let done = admin::change(&call.edge, caller, vec![Change::Close(status.closed)]).await?;
    Ok(noted(respond::done(&done, StatusCode::OK, &status), &status))
}

/// `POST /v1/auth/init`
pub async fn init(mut call: Call) -> Answer {
    let secret = secret(Some(call.secret_json::<api::Init>(r#"{"token":"cor_…"}"#).await?.token))?;
    let (caller, digest) = (without_key(&mut call)?, admin::digest(&secret));
    let is_repeated = admin::find::<Token>(&call.edge, admin::ADMIN).is_ok_and(|(it, _)| it.digest == digest);
    if call.edge.is_closed() && !is_repeated {
        return Err(Problem::new(Code::AlreadyExists, "authentication is already enabled").into());
    }
    let done = admin::change(&call.edge, caller, admin::closing(digest)).await?;
    made(&call, admin::ADMIN, secret, &done)
}

/// `PUT /v1/auth/roles/{name}`
pub async fn set_role(mut call: Call) -> Answer {
    let (name, precondition) = (name(&call)?, precondition(&mut call)?);
    let (config, bytes) = call.required_json::<api::RoleConfig>(ROLE).await?;
    let parsed =
        |text: &String| rules::parse(text).map_err(|why| bad_body(format!("allow: {why} rule={text:?}")));
    let api::Limits { rate, streams, waits, sessions, bytes: most } = config.limits;
    if rate == Some(0) {
        return Err(bad_body("limits.rate: must be at least 1; omit it for no limit"));
    }
    let limits = Limits { rate, streams, waits, sessions, bytes: most };
    let role = Role { rules: config.allow.iter().map(parsed).collect::<Answer<_>>()?, limits };
    let caller = call.caller(&bytes)?;
    let edit = |before: Option<(Role, Revision)>| meets(before, &name, precondition).map(|_| role.clone());
    written::<Role>(&call, &name, &admin::edit(&call.edge, caller, &name, edit).await?)
}

/// `DELETE /v1/auth/roles/{name}`
pub async fn remove_role(mut call: Call) -> Answer {
    let name = name(&call)?;
    let caller = call.changes().await?;
    let mut body = api::RoleDeleted::default();
    body.removed_from = admin::holders_of(&call.edge, &name).into_iter().map(|it| it.0.to_string()).collect();
    let done = admin::change(&call.edge, caller, vec![Change::Remove(Kind::Role, name)]).await?;
    (body.deleted, body.revision) = (1, done.revision.0);
    Ok(noted(respond::done(&done, StatusCode::OK, &body), &body))
}

/// `PUT /v1/auth/users/{name}`
pub async fn set_user(mut call: Call) -> Answer {
    let (name, precondition) = (name(&call)?, precondition(&mut call)?);
    let config: api::UserConfig = call.secret_json(r#"{"roles":["readers"],"password":"…"}"#).await?;
    let roles = config.roles.as_deref().map(names).transpose()?;
    let caller = call
        .caller(format!("{roles:?} {:?}", config.password.as_ref().map(|it| it.0.is_empty())).as_bytes())?;
    let password = match &config.password {
        Some(password) if !password.0.is_empty() => {
            Some(Some(call.edge.password_for(&name, password).await?))
        }
        given => given.as_ref().map(|_| None),
    };
    let edit = |before: Option<(User, Revision)>| {
        let before = meets(before, &name, precondition)?.unwrap_or_default();
        Ok(User {
            roles: roles.clone().unwrap_or(before.roles),
            password: password.unwrap_or(before.password),
        })
    };
    let done = admin::edit(&call.edge, caller.until(call.fresh_deadline()), &name, edit).await?;
    if let Some(given) = config.password.filter(|it| done.replayed && !it.0.is_empty())
        && !call.edge.has_password(&name, &given).await?
    {
        return Err(Problem::new(
            Code::IdempotencyKeyReused,
            "this Idempotency-Key was already used with a different password",
        )
        .into());
    }
    let mut response = written::<User>(&call, &name, &done)?;
    if let (Some(Noted(detail, _)), Some(_)) = (response.extensions_mut().get_mut(), password) {
        detail.push_str(", with a password");
    }
    Ok(response)
}

/// `PUT /v1/auth/tokens/{name}`
pub async fn new_token(mut call: Call) -> Answer {
    let (name, replaces) = (name(&call)?, call.query.flag("replace")?.unwrap_or(false));
    let config: api::TokenConfig = call.secret_json(r#"{"roles":["readers"],"ttl":"30d"}"#).await?;
    if config.user.is_some() != config.roles.is_empty() {
        return Err(bad_body("exactly one of roles and user is required"));
    }
    if config.ttl.is_some_and(|ttl| ttl.is_zero() || config.permanent) {
        return Err(bad_body("ttl: must be greater than zero, and cannot be combined with permanent"));
    }
    let (secret, user) = (secret(config.token)?, config.user.as_deref().map(admin::name).transpose()?);
    let ttl = (!config.permanent).then(|| config.ttl.unwrap_or(admin::TOKEN_TTL));
    let token = admin::token(admin::digest(&secret), user, names(&config.roles)?, ttl);
    let change = admin::Kept::change(
        token,
        name.clone(),
        if replaces { Precondition::None } else { Precondition::Absent },
    )?;
    let caller = without_key(&mut call)?;
    let done = admin::change(&call.edge, caller, vec![change]).await?;
    made(&call, &name, secret, &done)
}

/// Builds a caller without an idempotency key, because a replayed reply would not match the token that this request
/// generated.
fn without_key(call: &mut Call) -> Answer<Caller> {
    Ok(Caller { idempotency: None, ..call.caller(&[])? })
}

fn secret(given: Option<Secret>) -> Answer<Secret> {
    let secret = given.unwrap_or_else(admin::draw);
    if secret.is_token() {
        Ok(secret)
    } else {
        Err(bad_body("token: must be cor_ followed by 32 random bytes in hex or base64url"))
    }
}

fn names(given: &[String]) -> Answer<Vec<Box<str>>> {
    Ok(given.iter().map(|it| admin::name(it)).collect::<Result<_, _>>()?)
}

fn meets<T: Said>(
    before: Option<(T, Revision)>,
    name: &str,
    precondition: Precondition,
) -> Result<Option<T>, Fault> {
    match (precondition, &before) {
        (Precondition::Absent, Some(_)) => Err(denied(&Denial::Other(T::KIND, name.into()))),
        (Precondition::Present | Precondition::Matches(_), None) => {
            Err(denied(&Denial::Missing(T::KIND, name.into())))
        }
        (Precondition::Matches(expected), Some((_, current))) if expected != *current => {
            let detail = format!(
                "precondition failed: the object is at a different revision name={name} current_revision={current}"
            );
            Err(Fault::new(Code::RevisionMismatch, detail).with("current_revision", current))
        }
        _ => Ok(before.map(|(it, _)| it)),
    }
}

fn written<T: Said>(call: &Call, name: &str, done: &Done<bool>) -> Answer {
    let body = kept::said::<T>(call, name).map_err(Fault::after_entry)?;
    let status = if done.outcome { StatusCode::CREATED } else { StatusCode::OK };
    Ok(noted(respond::done(done, status, &body), &body))
}

fn made<T>(call: &Call, name: &str, secret: Secret, done: &Done<T>) -> Answer {
    let body = kept::said::<Token>(call, name).map_err(Fault::after_entry)?;
    let mut with_secret = body.clone();
    with_secret.token = Some(secret);
    Ok(noted(respond::done(done, StatusCode::CREATED, &with_secret), &body))
}
