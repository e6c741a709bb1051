//! Self-service handlers: a client looks up its identity, logs in and out, changes its password, and manages its own
//! tokens.

use coracle_api::auth as api;
use coracle_api::{Deleted, Page};
use coracle_app::auth::{RequestCredentials, admin, denial_index, rules, self_service};
use coracle_app::calendar::instant;
use coracle_store::ResourceType;
use coracle_store::auth::{AccessToken, NameSet, User, Verb};
use http::StatusCode;

use super::resources;
use crate::message::Response;
use crate::request::call::HttpCall;
use crate::response::AuditNote;
use crate::response::problem::{HandlerResult, HttpError, PendingProblem};
use crate::response::respond;

pub const LOGIN_EXAMPLE: &str = r#"{"user":"ann","password":"…"}"#;
pub const PASSWORD_EXAMPLE: &str = r#"{"user":"ann","password":"…","new_password":"…"}"#;
pub const ROTATION_EXAMPLE: &str = r#"{"overlap":"10m"}"#;
pub const OWN_TOKEN_EXAMPLE: &str = r#"{"ttl":"30d"}"#;

/// `GET /v1/auth/me`
pub async fn me(mut call: HttpCall) -> HandlerResult {
    super::prepare_read(&mut call).await?;
    let who = &call.auth.principal;
    let (me, revision) = admin::read_policy(&call.state, |view, policy| {
        let roles = policy.roles_of(who).map(|(name, _)| name.to_owned()).collect();
        let allow = policy.roles_of(who).flat_map(|(_, role)| role.rules.clone()).collect::<Vec<_>>();
        ((policy.is_auth_enabled(), roles, allow), view.revision())
    });
    let (closed, roles, allow) = me;
    let mut me = api::MeV2::default();
    (me.principal, me.closed, me.roles) = (who.0.to_string(), closed, roles);
    me.allow = allow.iter().map(rules::text).collect();
    me.rules = Some(allow.iter().filter_map(rules::structured).collect());
    me.admin =
        allow.iter().any(|rule| rule.verbs.has(Verb::Admin) && rule.names == NameSet::all(ResourceType::ANY));
    me.token_name = self_service::token_of(&call.state, &call.auth).map(|(name, _)| name);
    me.expires = call.auth.expires().map(instant);
    Ok(respond::json(StatusCode::OK, revision, &me))
}

/// `POST /v1/auth/login`
pub async fn login(mut call: HttpCall) -> HandlerResult {
    let api::Login { user, password } = call.secret_json(LOGIN_EXAMPLE).await?;
    call.query.finish()?;
    let done = admin::login(&call.state, &call.client.identity, &user, &password).await;
    let answer = done.map(|done| {
        let body = api::LoggedIn { token: done.outcome.clone(), valid_for: call.state.config.login_ttl };
        respond::write_result(&done, StatusCode::OK, &body)
    });
    Ok(attribute_to_user(&call, &user, answer.map_err(HttpError::from)))
}

/// `PUT /v1/auth/password`
pub async fn password(mut call: HttpCall) -> HandlerResult {
    let api::PasswordChange { user, password, new_password } = call.secret_json(PASSWORD_EXAMPLE).await?;
    call.query.finish()?;
    let done =
        admin::change_password(&call.state, &call.client.identity, &user, [&password, &new_password]).await;
    let answer = done.and_then(|done| {
        Ok(respond::write_result(
            &done,
            StatusCode::OK,
            &resources::read_json::<User>(&call, &admin::validate_name(&user)?)?,
        ))
    });
    Ok(attribute_to_user(&call, &user, answer.map_err(HttpError::from)))
}

/// Attributes the request to `user` in the audit log, if that user exists.
fn attribute_to_user(call: &HttpCall, user: &str, answer: HandlerResult) -> Response {
    let mut response = answer.unwrap_or_else(HttpError::into_response);
    // An error that is not an auth failure says nothing about the user, so it is not attributed to one.
    let is_of_user =
        response.extensions().get().is_none_or(|PendingProblem(it)| denial_index(it.code_v2()).is_some());
    let who = is_of_user.then(|| {
        call.state.claimed_principal(&call.client.identity, &RequestCredentials::password(user, ""))
    });
    response.extensions_mut().insert(AuditNote(String::new(), who));
    response
}

/// `POST /v1/auth/logout`
pub async fn logout(mut call: HttpCall) -> HandlerResult {
    let caller = call.write_caller_no_body().await?;
    let done = admin::logout(&call.state, &call.auth, caller).await?;
    let mut response = respond::write_result(
        &done,
        StatusCode::OK,
        &Deleted { deleted: done.outcome.into(), revision: done.revision.0, previous: None },
    );
    response.extensions_mut().insert(AuditNote(String::new(), None));
    Ok(response)
}

/// `POST /v1/auth/rotate`
pub async fn rotate(mut call: HttpCall) -> HandlerResult {
    let api::Rotation { overlap, token, .. } = call.secret_json(ROTATION_EXAMPLE).await?;
    let (secret, caller) =
        (super::given_or_new_secret(token)?, super::caller_without_idempotency(&mut call)?);
    let done = self_service::rotate(&call.state, &call.auth, caller, admin::digest(&secret), overlap).await?;
    let mut response = super::new_token_response(&call, &done.outcome, secret, &done)?;
    *response.status_mut() = StatusCode::OK;
    Ok(response)
}

/// `GET /v1/auth/own-tokens`
pub async fn tokens(mut call: HttpCall) -> HandlerResult {
    super::prepare_read(&mut call).await?;
    let names = self_service::list(&call.state, &call.auth);
    let items =
        names.iter().filter_map(|name| resources::read_json::<AccessToken>(&call, name).ok()).collect();
    let revision = call.state.revision();
    Ok(respond::json(StatusCode::OK, revision, &Page { items, next_cursor: None, revision: revision.0 }))
}

/// `PUT /v1/auth/own-tokens/{name}`
pub async fn new_token(mut call: HttpCall) -> HandlerResult {
    let label = resources::name(&call)?;
    let api::OwnTokenConfig { ttl, token, .. } = call.secret_json(OWN_TOKEN_EXAMPLE).await?;
    let (secret, caller) =
        (super::given_or_new_secret(token)?, super::caller_without_idempotency(&mut call)?);
    let done =
        self_service::issue(&call.state, &call.auth, caller, &label, admin::digest(&secret), ttl).await?;
    super::new_token_response(&call, &done.outcome, secret, &done)
}

/// `DELETE /v1/auth/own-tokens/{name}`
pub async fn revoke_token(mut call: HttpCall) -> HandlerResult {
    let label = resources::name(&call)?;
    let caller = call.write_caller_no_body().await?;
    let done = self_service::revoke(&call.state, &call.auth, caller, &label).await?;
    let body = Deleted { deleted: 1, revision: done.revision.0, previous: None };
    Ok(super::with_audit_note(respond::write_result(&done, StatusCode::OK, &body), &body))
}
