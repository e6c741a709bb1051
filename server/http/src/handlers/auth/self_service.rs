//! Self-service handlers: a client looks up its identity, logs in and out, changes its password, and manages its own
//! tokens.

use coracle_api::ErrorCode::{AlreadyExists, NotImplemented, TokenNotFound};
use coracle_api::{Deleted, Page, auth as api};
use coracle_app::auth::self_service;
use coracle_app::auth::{RequestCredentials, admin, denial_index, rules};
use coracle_app::calendar::instant;
use coracle_store::auth::{AccessToken, NameSet, User};
use coracle_store::{ResourceType, Selection};

use super::resources::{self, AuthName};
use crate::handlers::prelude::*;
use crate::request::extract::WithBody;
use crate::request::json::SecretBody;
use crate::response::AuditNote;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/auth/me", me, Authenticated).summary("Get the caller's identity and permissions."),
        Endpoint::post("/v1/auth/login", login, Permission::Password)
            .summary("Log in with a password to get an access token.")
            .required_body(api::Login::EXAMPLE)
            .problems(&[NotImplemented]),
        Endpoint::post("/v1/auth/logout", logout, Authenticated)
            .summary("Log out by revoking the login's token.")
            .urgency(Urgency::Exempt),
        Endpoint::put("/v1/auth/password", password, Permission::Password)
            .summary("Change the caller's password and revoke its logins.")
            .required_body(api::PasswordChange::EXAMPLE),
        Endpoint::post("/v1/auth/rotate", rotate, Authenticated)
            .summary("Replace the secret of the request's token.")
            .description(
                "The token keeps its name, roles and sessions. Its lifetime restarts only if the caller \
                 has the rule `write own-token`.",
            )
            .example_body(api::Rotation::EXAMPLE)
            .problems(&[AlreadyExists, TokenNotFound, NotImplemented]),
        Endpoint::get("/v1/auth/own-tokens", tokens, Authenticated)
            .summary("List the tokens that the calling user created for itself."),
        Endpoint::put("/v1/auth/own-tokens/{name}", new_token, Authenticated)
            .summary("Create a token for the calling user.")
            .description(
                "The request must use the user's password or a login. The token is named `USER.NAME`, and \
                 a password change revokes it.",
            )
            .example_body(api::OwnTokenConfig::EXAMPLE)
            .statuses(&[201])
            .problems(&[AlreadyExists, TokenNotFound, NotImplemented]),
        Endpoint::delete("/v1/auth/own-tokens/{name}", revoke_token, Authenticated)
            .summary("Revoke a token that the calling user created for itself.")
            .problems(&[TokenNotFound, NotImplemented]),
    ]
}

impl SecretBody for api::Login {
    const EXAMPLE: &str = r#"{"user":"ann","password":"…"}"#;
}

impl SecretBody for api::PasswordChange {
    const EXAMPLE: &str = r#"{"user":"ann","password":"…","new_password":"…"}"#;
}

impl SecretBody for api::Rotation {
    const EXAMPLE: &str = r#"{"overlap":"10m"}"#;
}

impl SecretBody for api::OwnTokenConfig {
    const EXAMPLE: &str = r#"{"ttl":"30d"}"#;
}

async fn me(QueryParams(freshness): QueryParams<Freshness>, call: Call) -> ApiResult<api::CallerInfo> {
    call.await_freshness(&Selection::All, freshness).await?;
    let who = &call.auth.principal;
    let mut me = api::CallerInfo::default();
    me.principal = who.0.to_string();
    let (allow, revision) = admin::read_policy(&call.state, |view, policy| {
        me.closed = policy.is_auth_enabled();
        me.roles = policy.roles_of(who).map(|(name, _)| name.to_owned()).collect();
        (policy.roles_of(who).flat_map(|(_, role)| role.rules.clone()).collect::<Vec<_>>(), view.revision())
    });
    me.allow = allow.iter().map(rules::text).collect();
    me.rules = Some(allow.iter().filter_map(rules::structured).collect());
    me.admin =
        allow.iter().any(|rule| rule.verbs.has(Verb::Admin) && rule.names == NameSet::all(ResourceType::ANY));
    me.token_name = self_service::token_of(&call.state, &call.auth).map(|(name, _)| name);
    me.expires = call.auth.expires().map(instant);
    Ok(Reply::read(revision, &me))
}

async fn login(WithBody(call, body): WithBody<api::Login>) -> ApiResult<api::LoggedIn> {
    let api::Login { user, password } = body;
    let done = admin::login(&call.state, &call.client.identity, &user, &password).await;
    let answer = done.map(|done| {
        let body = api::LoggedIn { token: done.outcome.clone(), valid_for: call.state.config.login_ttl };
        Reply::written(&done, &body)
    });
    Ok(attribute_to_user(&call, &user, answer.map_err(HttpError::from)))
}

async fn password(WithBody(call, body): WithBody<api::PasswordChange>) -> ApiResult<api::User> {
    let api::PasswordChange { user, password, new_password } = body;
    let done =
        admin::change_password(&call.state, &call.client.identity, &user, [&password, &new_password]).await;
    let answer = done.and_then(|done| {
        Ok(Reply::written(&done, &resources::read_json::<User>(&call, &admin::validate_name(&user)?)?))
    });
    Ok(attribute_to_user(&call, &user, answer.map_err(HttpError::from)))
}

/// Attributes the request to `user` in the audit log, if that user exists.
fn attribute_to_user<T>(call: &Context, user: &str, answer: ApiResult<T>) -> Reply<T> {
    // An error that is not an auth failure says nothing about the user, so it is not attributed to one.
    let is_of_user = answer.as_ref().err().is_none_or(|error| denial_index(error.0.error_code()).is_some());
    let who = is_of_user.then(|| {
        call.state.claimed_principal(&call.client.identity, &RequestCredentials::password(user, ""))
    });
    let mut reply = answer.unwrap_or_else(Reply::failed);
    reply.extensions_mut().insert(AuditNote(String::new(), who));
    reply
}

async fn logout(Write(call, caller, ()): Write) -> ApiResult<Deleted> {
    let done = admin::logout(&call.state, &call.auth, caller).await?;
    let mut response = Reply::deleted(&done.map(u64::from));
    response.extensions_mut().insert(AuditNote(String::new(), None));
    Ok(response)
}

async fn rotate(Write(call, caller, body): Write<api::Rotation>) -> ApiResult<api::TokenInfo> {
    let api::Rotation { overlap, token, .. } = body;
    let secret = super::given_or_new_secret(token)?;
    let done = self_service::rotate(&call.state, &call.auth, caller, admin::digest(&secret), overlap).await?;
    Ok(super::new_token_response(&call, &done.outcome, secret, &done)?.status(StatusCode::OK))
}

async fn tokens(
    QueryParams(freshness): QueryParams<Freshness>,
    call: Call,
) -> ApiResult<Page<api::TokenInfo>> {
    call.await_freshness(&Selection::All, freshness).await?;
    let names = self_service::list(&call.state, &call.auth);
    let items =
        names.iter().filter_map(|name| resources::read_json::<AccessToken>(&call, name).ok()).collect();
    let revision = call.state.revision();
    Ok(Reply::read(revision, &Page { items, next_cursor: None, revision: revision.0 }))
}

async fn new_token(
    PathParams(AuthName(label)): PathParams<AuthName>,
    Write(call, caller, body): Write<api::OwnTokenConfig>,
) -> ApiResult<api::TokenInfo> {
    let api::OwnTokenConfig { ttl, token, .. } = body;
    let secret = super::given_or_new_secret(token)?;
    let done =
        self_service::issue(&call.state, &call.auth, caller, &label, admin::digest(&secret), ttl).await?;
    super::new_token_response(&call, &done.outcome, secret, &done)
}

async fn revoke_token(
    PathParams(AuthName(label)): PathParams<AuthName>,
    Write(call, caller, ()): Write,
) -> ApiResult<Deleted> {
    let done = self_service::revoke(&call.state, &call.auth, caller, &label).await?;
    let body = Deleted { deleted: 1, revision: done.revision.0, previous: None };
    Ok(Reply::written(&done, &body).audit_note(&body))
}
