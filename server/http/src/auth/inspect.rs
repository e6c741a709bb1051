//! Handlers that query the access configuration: permission checks, the dry run, and a user's logins.

use coracle_api::{Code, Page, Problem, auth as api};
use coracle_app::access::{admin, rules};
use coracle_store::access::{Kind, Token, User};
use http::StatusCode;

use super::kept::{self, instant};
use super::settle;
use crate::ask::call::Call;
use crate::say::problem::{Answer, Refused};
use crate::say::respond;

fn invalid(detail: impl Into<String>) -> Refused {
    Problem::new(Code::InvalidArgument, detail).into()
}

/// `GET /v1/auth/check`
pub async fn check(mut call: Call) -> Answer {
    let (subject, rule) = (call.query.text("subject")?, call.query.text("rule")?);
    settle(&mut call).await?;
    let (kind, name) = match subject.as_deref().and_then(|it| it.split_once(':')) {
        Some(("role", name)) => (Kind::Role, name),
        Some(("user", name)) => (Kind::User, name),
        Some(("token", name)) => (Kind::Token, name),
        _ => return Err(invalid("subject must be role:NAME, user:NAME or token:NAME")),
    };
    let text = rule.unwrap_or_default();
    let rule = rules::parse(&text).map_err(|why| invalid(format!("rule: {why}")))?;
    let missing = admin::missing(&call.edge, kind, &admin::name(name)?, &rule)?;
    let mut check = api::Check::default();
    check.allowed = missing.as_ref().is_some_and(Vec::is_empty);
    check.expired = missing.is_none();
    check.missing = missing.iter().flatten().map(rules::need_text).collect();
    Ok(respond::json(StatusCode::OK, call.edge.revision(), &check))
}

/// `GET /v1/auth/dry-run`
pub async fn dry_run(mut call: Call) -> Answer {
    settle(&mut call).await?;
    Ok(respond::json(StatusCode::OK, call.edge.revision(), &call.edge.dry_run()))
}

/// `GET /v1/auth/users/{name}/logins`
pub async fn logins(mut call: Call) -> Answer {
    let user = kept::name(&call)?;
    settle(&mut call).await?;
    admin::find::<User>(&call.edge, &user)?;
    let info = |login: &Token| {
        let mut info = api::LoginInfo::new(instant(login.made), instant(login.expires?));
        info.last_used = call.edge.last_use(login).map(instant);
        Some(info)
    };
    let items = admin::logins(&call.edge, &user).iter().filter_map(info).collect();
    let revision = call.edge.revision();
    Ok(respond::json(StatusCode::OK, revision, &Page { items, next_cursor: None, revision: revision.0 }))
}
