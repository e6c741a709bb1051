//! Handlers that query the access configuration: permission checks, the dry run, and a user's logins.

use coracle_api::ErrorCode::{RoleNotFound, TokenNotFound, UserNotFound};
use coracle_api::{Page, Problem, auth as api};
use coracle_app::auth::{admin, rules};
use coracle_app::calendar::instant;
use coracle_store::auth::{AccessToken, AuthKeyKind, User};

use super::resources::AuthName;
use crate::handlers::prelude::*;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/auth/check", check, super::READ_ACCESS)
            .summary("Check whether a role, user or token has a permission.")
            .problems(&[RoleNotFound, UserNotFound, TokenNotFound]),
        Endpoint::get("/v1/auth/dry-run", dry_run, super::READ_ACCESS)
            .summary("List the clients that this node would have rejected with authentication enabled."),
        Endpoint::get("/v1/auth/users/{name}/logins", logins, super::READ_ACCESS)
            .summary("List a user's logins.")
            .problems(&[UserNotFound]),
    ]
}

fn invalid(detail: impl Into<String>) -> HttpError {
    Problem::from_code(ErrorCode::InvalidArgument, detail).into()
}

params! { struct CheckParams {
    /// Whose permissions to check: `role:NAME`, `user:NAME` or `token:NAME`.
    subject: Option<String> = param().example("role:team-a").required(),
    /// The permission to check, written as a rule.
    rule: Option<String> = param().example("write locks/deploy").required(),
    freshness: Freshness,
}}

async fn check(QueryParams(params): QueryParams<CheckParams>, call: Call) -> ApiResult<api::Check> {
    let CheckParams { subject, rule, freshness } = params;
    call.await_freshness(&Selection::All, freshness).await?;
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
    Ok(Reply::read(call.state.revision(), &check))
}

async fn dry_run(QueryParams(freshness): QueryParams<Freshness>, call: Call) -> ApiResult<api::DryRun> {
    call.await_freshness(&Selection::All, freshness).await?;
    Ok(Reply::read(call.state.revision(), &call.state.dry_run()))
}

async fn logins(
    PathParams(AuthName(user)): PathParams<AuthName>,
    QueryParams(freshness): QueryParams<Freshness>,
    call: Call,
) -> ApiResult<coracle_api::Page<api::LoginInfo>> {
    call.await_freshness(&Selection::All, freshness).await?;
    admin::find::<User>(&call.state, &user)?;
    let info = |login: &AccessToken| {
        let mut info = api::LoginInfo::new(instant(login.created_at), instant(login.expires?));
        info.last_used = call.state.last_use(login);
        Some(info)
    };
    let items = admin::logins(&call.state, &user).iter().filter_map(info).collect();
    let revision = call.state.revision();
    Ok(Reply::read(revision, &Page { items, next_cursor: None, revision: revision.0 }))
}
