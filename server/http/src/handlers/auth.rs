//! Administrative handlers under `/v1/auth`: enable authentication, and create or change roles, users and tokens.

pub mod inspect;
pub mod resources;
pub mod self_service;
mod txn;

use coracle_api::ErrorCode::{AlreadyExists, LastAdmin, NotImplemented};
use coracle_api::auth::{self as api, Secret};
use coracle_app::auth::{admin, denial_error, rules};
use coracle_store::auth::{AccessToken, AuthChange, AuthKeyKind, Denial, Privilege, Role, RoleLimits, User};
use coracle_store::command::Precondition;

use self::resources::{AuthName, AuthResourceJson};
use crate::handlers::prelude::*;
use crate::request::json::SecretBody;
use crate::response::AuditNote;

pub fn group() -> RouteGroup {
    let description = "Authentication and permissions: roles, users and tokens.";
    let parts = [routes, self_service::routes, inspect::routes, resources::routes, txn::routes];
    let mut group = RouteGroup::new("Access", description, &parts);
    for endpoint in &mut group.endpoints {
        endpoint.is_auth_setup = true;
        if !endpoint.method.is_safe() {
            endpoint.audit = Audit::Always;
        }
    }
    group
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/auth/status", status, Authenticated)
            .summary("Check whether authentication is enabled (`closed`)."),
        Endpoint::put("/v1/auth/status", set_status, Admin)
            .summary("Enable or disable authentication.")
            .required_body(r#"{"closed":false}"#)
            .problems(&[LastAdmin, NotImplemented]),
        Endpoint::post("/v1/auth/init", init, Admin)
            .summary("Enable authentication and create the first admin token.")
            .description(
                "The role and the token are both named `admin`, and replace any existing ones with that \
                 name.",
            )
            .required_body("")
            .statuses(&[201])
            .problems(&[AlreadyExists, NotImplemented]),
    ]
}

const READ_ACCESS: Permission = Permission::Privilege(Privilege::ReadAccess);

pub const ROLE_EXAMPLE: &str = r#"{"allow":["write locks/team-a.*"]}"#;

async fn status(QueryParams(freshness): QueryParams<Freshness>, call: Call) -> ApiResult<api::Status> {
    call.await_freshness(&Selection::All, freshness).await?;
    Ok(Reply::read(call.state.revision(), &api::Status { closed: call.state.is_auth_enabled() }))
}

async fn set_status(Write(call, caller, body): Write<OptionalJson<api::Status>>) -> ApiResult<api::Status> {
    let status = body.required(r#"{"closed":true}"#)?;
    let done = admin::change(&call.state, caller, vec![AuthChange::SetEnabled { is_enabled: status.closed }])
        .await?;
    Ok(Reply::written(&done, &status).audit_note(&status))
}

impl SecretBody for api::Init {
    const EXAMPLE: &str = r#"{"token":"cor_…"}"#;
}

async fn init(Write(call, caller, body): Write<api::Init>) -> ApiResult<api::TokenInfo> {
    let secret = given_or_new_secret(Some(body.token))?;
    let digest = admin::digest(&secret);
    let is_repeated =
        admin::find::<AccessToken>(&call.state, admin::ADMIN).is_ok_and(|(it, _)| it.digest == digest);
    if call.state.is_auth_enabled() && !is_repeated {
        return Err(Problem::from_code(ErrorCode::AlreadyExists, "authentication is already enabled").into());
    }
    let done = admin::change(&call.state, caller, admin::enable_auth_changes(digest)).await?;
    new_token_response(&call, admin::ADMIN, secret, &done)
}

async fn set_role(
    PathParams(AuthName(name)): PathParams<AuthName>,
    QueryParams(precondition): QueryParams<Precondition>,
    Write(call, caller, body): Write<OptionalJson<api::RoleSpec>>,
) -> ApiResult<api::RoleInfo> {
    let config = body.required(ROLE_EXAMPLE)?;
    let role = role_from_json(&config)?;
    let edit = |before: Option<(Role, Revision)>| {
        // Clients that do not know the write rate must not remove it when they rewrite the role.
        let stored = check_precondition(before, &name, precondition)?.and_then(|it| it.limits.write_rate);
        let write_rate = config.write_rate.or(stored).filter(|rate| *rate > 0);
        Ok(Role { rules: role.rules.clone(), limits: RoleLimits { write_rate, ..role.limits } })
    };
    written_response::<Role>(&call, &name, &admin::edit(&call.state, caller, &name, edit).await?)
}

/// Validates a role and converts it to its stored form, without its write rate.
pub fn role_from_json(config: &api::RoleSpec) -> HandlerResult<Role> {
    let parsed =
        |text: &String| rules::parse(text).map_err(|why| bad_body(format!("allow: {why} rule={text:?}")));
    let api::Limits { rate, streams, waits, sessions, bytes: most } = config.limits;
    if rate == Some(0) {
        return Err(bad_body("limits.rate: must be at least 1; omit it for no limit"));
    }
    let limits = RoleLimits { rate, streams, waits, sessions, bytes: most, write_rate: None };
    Ok(Role { rules: config.allow.iter().map(parsed).collect::<HandlerResult<_>>()?, limits })
}

async fn remove_role(
    PathParams(AuthName(name)): PathParams<AuthName>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::RoleDeleted> {
    let mut body = api::RoleDeleted::default();
    body.removed_from =
        admin::principals_with_role(&call.state, &name).into_iter().map(|it| it.0.to_string()).collect();
    let done = admin::change(&call.state, caller, vec![AuthChange::Remove(AuthKeyKind::Role, name)]).await?;
    body.deleted = 1;
    body.revision = done.revision.0;
    Ok(Reply::written(&done, &body).audit_note(&body))
}

impl SecretBody for api::UserConfig {
    const EXAMPLE: &str = r#"{"roles":["readers"],"password":"…"}"#;

    fn without_secrets(&self) -> String {
        let roles = self.roles.as_deref().and_then(|roles| names(roles).ok());
        format!("{roles:?} {:?}", self.password.as_ref().map(|it| it.0.is_empty()))
    }
}

async fn set_user(
    PathParams(AuthName(name)): PathParams<AuthName>,
    QueryParams(precondition): QueryParams<Precondition>,
    Write(call, caller, config): Write<api::UserConfig>,
) -> ApiResult<api::User> {
    let roles = config.roles.as_deref().map(names).transpose()?;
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
        let detail = "this Idempotency-Key was already used with a different password";
        return Err(Problem::from_code(ErrorCode::IdempotencyKeyReused, detail).into());
    }

    let mut response = written_response::<User>(&call, &name, &done)?;
    if let Some(AuditNote(detail, _)) = response.extensions_mut().get_mut()
        && password.is_some()
    {
        detail.push_str(", with a password");
    }
    Ok(response)
}

impl SecretBody for api::TokenConfig {
    const EXAMPLE: &str = r#"{"roles":["readers"],"ttl":"30d"}"#;
}

params! { struct NewTokenParams {
    /// Revoke an existing token with this name. Without this parameter, the request fails if one exists.
    replace: bool,
}}

async fn new_token(
    PathParams(AuthName(name)): PathParams<AuthName>,
    QueryParams(params): QueryParams<NewTokenParams>,
    Write(call, caller, config): Write<api::TokenConfig>,
) -> ApiResult<api::TokenInfo> {
    let (secret, token) = token_from_json(config)?;
    let precondition = if params.replace { Precondition::None } else { Precondition::Absent };
    let change = admin::AuthRecord::change(token, name.clone(), precondition)?;
    let done = admin::change(&call.state, caller, vec![change]).await?;
    new_token_response(&call, &name, secret, &done)
}

/// Validates a new token, and returns its secret and its stored form.
pub fn token_from_json(config: api::TokenConfig) -> HandlerResult<(Secret, AccessToken)> {
    if config.user.is_some() != config.roles.is_empty() {
        return Err(bad_body("exactly one of roles and user is required"));
    }
    if config.ttl.is_some_and(|ttl| ttl.is_zero() || config.permanent) {
        return Err(bad_body("ttl: must be greater than zero, and cannot be combined with permanent"));
    }
    let secret = given_or_new_secret(config.token)?;
    let user = config.user.as_deref().map(admin::validate_name).transpose()?;
    let ttl = (!config.permanent).then(|| config.ttl.unwrap_or(admin::TOKEN_TTL));
    let token = admin::new_token(admin::digest(&secret), user, names(&config.roles)?, ttl);
    Ok((secret, token))
}

/// The error for a repeated request whose first response cannot be built again, because the cluster stores no secrets.
fn already_applied() -> HttpError {
    let detail = "a request with this Idempotency-Key was already applied, and its response is not stored; \
        to get a new token, send the request with another key";
    ApiError::new(ErrorCode::ReplyForgotten, detail).with_unknown_effect().into()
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
            Err(ApiError::new(ErrorCode::RevisionMismatch, detail).with("current_revision", current))
        }
        _ => Ok(before.map(|(it, _)| it)),
    }
}

fn written_response<T: AuthResourceJson>(
    call: &Context,
    name: &str,
    done: &AppReply<bool>,
) -> ApiResult<T::Shown> {
    let body = resources::read_json::<T>(call, name).map_err(ApiError::with_unknown_effect)?;
    Ok(Reply::written(done, &body).created_if(done.outcome).audit_note(&body))
}

fn new_token_response<T>(
    call: &Context,
    name: &str,
    secret: Secret,
    done: &AppReply<T>,
) -> ApiResult<api::TokenInfo> {
    let is_stored = admin::find::<AccessToken>(&call.state, name)
        .is_ok_and(|(it, _)| it.digest == admin::digest(&secret));
    if done.replayed && !is_stored {
        return Err(already_applied());
    }

    let body = resources::read_json::<AccessToken>(call, name).map_err(ApiError::with_unknown_effect)?;
    let mut with_secret = body.clone();
    with_secret.token = Some(secret);
    Ok(Reply::written(done, &with_secret).status(StatusCode::CREATED).audit_note(&body))
}
