//! Administrative handlers under `/v1/auth`: enable authentication, and create or change roles, users and tokens.
//!
//! Secrets are never part of an idempotency fingerprint, because fingerprints are stored in the log and are fast to
//! compute.

pub mod inspect;
pub mod resources;
pub mod self_service;

use coracle_api::auth::{self as api, Secret};
use coracle_api::{CodeV2 as Code, Problem};
use coracle_app::auth::{admin, denial_error, rules};
use coracle_app::{ApiError, AppReply, Caller};
use coracle_store::auth::{AccessToken, AuthChange, AuthKeyKind, Denial, Role, RoleLimits, User};
use coracle_store::command::Precondition;
use coracle_store::{Revision, Selection};
use http::StatusCode;

use self::resources::{AuthResourceJson, name};
use crate::handlers::keys::precondition;
use crate::message::Response;
use crate::request::call::HttpCall;
use crate::response::AuditNote;
use crate::response::problem::{HandlerResult, bad_body};
use crate::response::respond;

pub const ROLE_EXAMPLE: &str = r#"{"allow":["write locks/team-a.*"]}"#;

/// Parses the consistency parameters, and waits until this node can read the access configuration.
async fn prepare_read(call: &mut HttpCall) -> HandlerResult<()> {
    let freshness = call.freshness()?;
    call.query.finish()?;
    call.await_freshness(&Selection::All, freshness).await
}

/// Attaches `detail` to the response, to be written to the audit log as JSON.
pub(super) fn with_audit_note(mut response: Response, detail: &impl serde::Serialize) -> Response {
    response.extensions_mut().insert(AuditNote(serde_json::to_string(detail).unwrap_or_default(), None));
    response
}

/// `GET /v1/auth/status`
pub async fn status(mut call: HttpCall) -> HandlerResult {
    prepare_read(&mut call).await?;
    Ok(respond::json(
        StatusCode::OK,
        call.state.revision(),
        &api::Status { closed: call.state.is_auth_enabled() },
    ))
}

/// `PUT /v1/auth/status`
pub async fn set_status(mut call: HttpCall) -> HandlerResult {
    let (status, bytes) = call.required_json::<api::Status>(r#"{"closed":true}"#).await?;
    let caller = call.write_caller(&bytes)?;
    let done = admin::change(&call.state, caller, vec![AuthChange::SetEnabled(status.closed)]).await?;
    Ok(with_audit_note(respond::write_result(&done, StatusCode::OK, &status), &status))
}

/// `POST /v1/auth/init`
pub async fn init(mut call: HttpCall) -> HandlerResult {
    let secret =
        given_or_new_secret(Some(call.secret_json::<api::Init>(r#"{"token":"cor_…"}"#).await?.token))?;
    let (caller, digest) = (caller_without_idempotency(&mut call)?, admin::digest(&secret));
    let is_repeated =
        admin::find::<AccessToken>(&call.state, admin::ADMIN).is_ok_and(|(it, _)| it.digest == digest);
    if call.state.is_auth_enabled() && !is_repeated {
        return Err(Problem::new_v2(Code::AlreadyExists, "authentication is already enabled").into());
    }
    let done = admin::change(&call.state, caller, admin::enable_auth_changes(digest)).await?;
    new_token_response(&call, admin::ADMIN, secret, &done)
}

/// `PUT /v1/auth/roles/{name}`
pub async fn set_role(mut call: HttpCall) -> HandlerResult {
    let (name, precondition) = (name(&call)?, precondition(&mut call)?);
    let (config, bytes) = call.required_json::<api::RoleConfigV2>(ROLE_EXAMPLE).await?;
    let parsed =
        |text: &String| rules::parse(text).map_err(|why| bad_body(format!("allow: {why} rule={text:?}")));
    let api::Limits { rate, streams, waits, sessions, bytes: most } = config.limits;
    if rate == Some(0) {
        return Err(bad_body("limits.rate: must be at least 1; omit it for no limit"));
    }
    let limits = RoleLimits { rate, streams, waits, sessions, bytes: most, write_rate: None };
    let role = Role { rules: config.allow.iter().map(parsed).collect::<HandlerResult<_>>()?, limits };
    let caller = call.write_caller(&bytes)?;
    let edit = |before: Option<(Role, Revision)>| {
        // Clients that do not know the write rate must not remove it when they rewrite the role.
        let stored = check_precondition(before, &name, precondition)?.and_then(|it| it.limits.write_rate);
        let write_rate = config.write_rate.or(stored).filter(|rate| *rate > 0);
        Ok(Role { rules: role.rules.clone(), limits: RoleLimits { write_rate, ..role.limits } })
    };
    written_response::<Role>(&call, &name, &admin::edit(&call.state, caller, &name, edit).await?)
}

/// `DELETE /v1/auth/roles/{name}`
pub async fn remove_role(mut call: HttpCall) -> HandlerResult {
    let name = name(&call)?;
    let caller = call.write_caller_no_body().await?;
    let mut body = api::RoleDeleted::default();
    body.removed_from =
        admin::principals_with_role(&call.state, &name).into_iter().map(|it| it.0.to_string()).collect();
    let done = admin::change(&call.state, caller, vec![AuthChange::Remove(AuthKeyKind::Role, name)]).await?;
    (body.deleted, body.revision) = (1, done.revision.0);
    Ok(with_audit_note(respond::write_result(&done, StatusCode::OK, &body), &body))
}

/// `PUT /v1/auth/users/{name}`
pub async fn set_user(mut call: HttpCall) -> HandlerResult {
    let (name, precondition) = (name(&call)?, precondition(&mut call)?);
    let config: api::UserConfig = call.secret_json(r#"{"roles":["readers"],"password":"…"}"#).await?;
    let roles = config.roles.as_deref().map(names).transpose()?;
    let caller = call.write_caller(
        format!("{roles:?} {:?}", config.password.as_ref().map(|it| it.0.is_empty())).as_bytes(),
    )?;
    let password = match &config.password {
        Some(password) if !password.0.is_empty() => {
            Some(Some(call.state.password_for(&name, password).await?))
        }
        given => given.as_ref().map(|_| None),
    };
    let edit = |before: Option<(User, Revision)>| {
        let before = check_precondition(before, &name, precondition)?.unwrap_or_default();
        Ok(User {
            roles: roles.clone().unwrap_or(before.roles),
            password: password.unwrap_or(before.password),
        })
    };
    let done = admin::edit(&call.state, caller.with_deadline(call.fresh_deadline()), &name, edit).await?;
    if let Some(given) = config.password.filter(|it| done.replayed && !it.0.is_empty())
        && !call.state.has_password(&name, &given).await?
    {
        return Err(Problem::new_v2(
            Code::IdempotencyKeyReused,
            "this Idempotency-Key was already used with a different password",
        )
        .into());
    }
    let mut response = written_response::<User>(&call, &name, &done)?;
    if let (Some(AuditNote(detail, _)), Some(_)) = (response.extensions_mut().get_mut(), password) {
        detail.push_str(", with a password");
    }
    Ok(response)
}

/// `PUT /v1/auth/tokens/{name}`
pub async fn new_token(mut call: HttpCall) -> HandlerResult {
    let (name, replaces) = (name(&call)?, call.query.flag("replace")?.unwrap_or(false));
    let config: api::TokenConfig = call.secret_json(r#"{"roles":["readers"],"ttl":"30d"}"#).await?;
    if config.user.is_some() != config.roles.is_empty() {
        return Err(bad_body("exactly one of roles and user is required"));
    }
    if config.ttl.is_some_and(|ttl| ttl.is_zero() || config.permanent) {
        return Err(bad_body("ttl: must be greater than zero, and cannot be combined with permanent"));
    }
    let (secret, user) =
        (given_or_new_secret(config.token)?, config.user.as_deref().map(admin::validate_name).transpose()?);
    let ttl = (!config.permanent).then(|| config.ttl.unwrap_or(admin::TOKEN_TTL));
    let token = admin::new_token(admin::digest(&secret), user, names(&config.roles)?, ttl);
    let change = admin::AuthRecord::change(
        token,
        name.clone(),
        if replaces { Precondition::None } else { Precondition::Absent },
    )?;
    let caller = caller_without_idempotency(&mut call)?;
    let done = admin::change(&call.state, caller, vec![change]).await?;
    new_token_response(&call, &name, secret, &done)
}

/// Builds a caller without an idempotency key, because a replayed reply would not match the token that this request
/// generated.
fn caller_without_idempotency(call: &mut HttpCall) -> HandlerResult<Caller> {
    Ok(Caller { idempotency: None, ..call.write_caller(&[])? })
}

fn given_or_new_secret(given: Option<Secret>) -> HandlerResult<Secret> {
    let secret = given.unwrap_or_else(admin::generate_token);
    if secret.is_token() {
        Ok(secret)
    } else {
        Err(bad_body("token: must be cor_ followed by 32 random bytes in hex or base64url"))
    }
}

fn names(given: &[String]) -> HandlerResult<Vec<Box<str>>> {
    Ok(given.iter().map(|it| admin::validate_name(it)).collect::<Result<_, _>>()?)
}

fn check_precondition<T: AuthResourceJson>(
    before: Option<(T, Revision)>,
    name: &str,
    precondition: Precondition,
) -> Result<Option<T>, ApiError> {
    match (precondition, &before) {
        (Precondition::Absent, Some(_)) => Err(denial_error(&Denial::Conflict(T::KIND, name.into()))),
        (Precondition::Present | Precondition::Matches(_), None) => {
            Err(denial_error(&Denial::NotFound(T::KIND, name.into())))
        }
        (Precondition::Matches(expected), Some((_, current))) if expected != *current => {
            let detail = format!(
                "precondition failed: the object is at a different revision name={name} current_revision={current}"
            );
            Err(ApiError::new(Code::RevisionMismatch, detail).with("current_revision", current))
        }
        _ => Ok(before.map(|(it, _)| it)),
    }
}

fn written_response<T: AuthResourceJson>(
    call: &HttpCall,
    name: &str,
    done: &AppReply<bool>,
) -> HandlerResult {
    let body = resources::read_json::<T>(call, name).map_err(ApiError::with_unknown_effect)?;
    let status = if done.outcome { StatusCode::CREATED } else { StatusCode::OK };
    Ok(with_audit_note(respond::write_result(done, status, &body), &body))
}

fn new_token_response<T>(call: &HttpCall, name: &str, secret: Secret, done: &AppReply<T>) -> HandlerResult {
    let body = resources::read_json::<AccessToken>(call, name).map_err(ApiError::with_unknown_effect)?;
    let mut with_secret = body.clone();
    with_secret.token = Some(secret);
    Ok(with_audit_note(respond::write_result(done, StatusCode::CREATED, &with_secret), &body))
}
