//! Handlers that query the access configuration: permission checks, the dry run, and a user's logins.

use coracle_api::{CodeV2 as Code, Page, Problem, auth as api};
use coracle_app::auth::{admin, rules};
use coracle_app::calendar::instant;
use coracle_store::auth::{AccessToken, AuthKeyKind, User};
use http::StatusCode;

use super::prepare_read;
use super::resources;
use crate::request::call::HttpCall;
use crate::response::problem::{HandlerResult, HttpError};
use crate::response::respond;

fn invalid(detail: impl Into<String>) -> HttpError {
    Problem::new_v2(Code::InvalidArgument, detail).into()
}

/// `GET /v1/auth/check`
pub async fn check(mut call: HttpCall) -> HandlerResult {
    let (subject, rule) = (call.query.text("subject")?, call.query.text("rule")?);
    prepare_read(&mut call).await?;
    let (kind, name) = match subject.as_deref().and_then(|it| it.split_once(':')) {
        Some(("role", name)) => (AuthKeyKind::Role, name),
        Some(("user", name)) => (AuthKeyKind::User, name),
        Some(("token", name)) => (AuthKeyKind::Token, name),
        _ => return Err(invalid("subject must be role:NAME, user:NAME or token:NAME")),
    };
    let text = rule.unwrap_or_default();
    let rule = rules::parse(&text).map_err(|why| invalid(format!("rule: {why}")))?;
    let missing = admin::missing_permissions(&call.state, kind, &admin::validate_name(name)?, &rule)?;
    let mut check = api::Check::default();
    check.allowed = missing.as_ref().is_some_and(Vec::is_empty);
    check.expired = missing.is_none();
    check.missing = missing.iter().flatten().map(rules::permission_text).collect();
    Ok(respond::json(StatusCode::OK, call.state.revision(), &check))
}

/// `GET /v1/auth/dry-run`
pub async fn dry_run(mut call: HttpCall) -> HandlerResult {
    prepare_read(&mut call).await?;
    Ok(respond::json(StatusCode::OK, call.state.revision(), &call.state.dry_run()))
}

/// `GET /v1/auth/users/{name}/logins`
pub async fn logins(mut call: HttpCall) -> HandlerResult {
    let user = resources::name(&call)?;
    prepare_read(&mut call).await?;
    admin::find::<User>(&call.state, &user)?;
    let info = |login: &AccessToken| {
        let mut info = api::LoginInfo::new(instant(login.created_at), instant(login.expires?));
        info.last_used = call.state.last_use(login);
        Some(info)
    };
    let items = admin::logins(&call.state, &user).iter().filter_map(info).collect();
    let revision = call.state.revision();
    Ok(respond::json(StatusCode::OK, revision, &Page { items, next_cursor: None, revision: revision.0 }))
}
