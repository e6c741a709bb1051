//! Handler for `/v1/auth/txn`, which changes several roles, users and tokens in one log entry.
//!
//! No order of single changes could replace it. Permissions and limits depend on a principal's roles and on their rules,
//! so a request between two changes could be denied or allowed against both the old and the new settings.

use std::collections::BTreeSet;

use coracle_api::ErrorCode::{AlreadyExists, LastAdmin, NotImplemented, RoleNotFound, UserNotFound};
use coracle_api::auth::{AuthTxn, AuthTxnResult, TokenConfig, UserConfig};
use coracle_app::auth::admin::{self, AuthRecord};
use coracle_app::calendar::local_log_time;
use coracle_store::View;
use coracle_store::auth::{AccessToken, AuthChange, AuthKeyKind, PasswordHash, Role, User};
use coracle_store::command::Precondition;

use super::resources::read_json;
use crate::handlers::prelude::*;
use crate::request::json::SecretBody;
use crate::response::AuditNote;

/// The node's log drops a line that does not fit into its buffer, so an audit entry stays far below that size.
const MAX_AUDIT_BYTES: usize = 32 << 10;

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/auth/txn", run, Admin)
            .summary("Create or update several roles, users and tokens atomically.")
            .description(
                "Each object has the fields of its own `PUT`. Every request sees all of the changes or none of them.",
            )
            .example_body(AuthTxn::EXAMPLE)
            .problems(&[AlreadyExists, LastAdmin, NotImplemented, RoleNotFound, UserNotFound]),
    ]
}

impl SecretBody for AuthTxn {
    const EXAMPLE: &str =
        r#"{"roles":{"web":{"allow":["read kv/web/*"]}},"users":{"web":{"roles":["web"]}}}"#;
}

/// A validated object of the request. The stored object supplies what it omits.
enum Wanted {
    /// A write rate of zero removes the stored one.
    Role(Role),
    User {
        roles: Option<Vec<Box<str>>>,
        password: WantedPassword,
    },
    Token(AccessToken),
}

enum WantedPassword {
    Keep,
    Replace(Option<PasswordHash>),
}

async fn run(Write(mut call, caller, txn): Write<AuthTxn>) -> ApiResult<AuthTxnResult> {
    // A password is compared with the stored one, and a new hash would end the user's logins.
    call.await_freshness(&Selection::All, Freshness::default()).await?;
    let wanted = validate(&call, txn).await?;

    // Hashing many passwords may have used up the request's time.
    call.deadline = call.fresh_deadline();
    let caller = caller.with_deadline(call.deadline);
    let mut changes = plan(&call, &wanted).await?;
    let done = loop {
        match admin::change(&call.state, caller.clone(), changes.clone()).await {
            // Another request may have changed one of the objects since they were read.
            Err(error) if error.code == AlreadyExists => {
                let rejected = std::mem::replace(&mut changes, plan(&call, &wanted).await?);
                if rejected == changes {
                    return Err(name_duplicate_secret(&call, &changes, error));
                }
            }
            done => break done?,
        }
    };

    if done.replayed && !changes.is_empty() {
        return Err(super::already_applied());
    }
    Ok(reply(&call, &done, &changes, &wanted))
}

/// Returns the objects in the order in which they may refer to each other.
async fn validate(call: &Context, txn: AuthTxn) -> HandlerResult<Vec<(Box<str>, Wanted)>> {
    let mut wanted = Vec::new();
    for (name, config) in txn.roles {
        let name = admin::validate_name(&name)?;
        let mut role = super::role_from_json(&config).map_err(|error| about("roles", &name, error))?;
        role.limits.write_rate = config.write_rate;
        wanted.push((name, Wanted::Role(role)));
    }

    for (name, config) in txn.users {
        let name = admin::validate_name(&name)?;
        let user = validate_user(call, &name, config).await.map_err(|error| about("users", &name, error))?;
        wanted.push((name, user));
    }

    for (name, config) in txn.tokens {
        let name = admin::validate_name(&name)?;
        let token = validate_token(config).map_err(|error| about("tokens", &name, error))?;
        wanted.push((name, token));
    }

    Ok(wanted)
}

async fn validate_user(call: &Context, name: &str, config: UserConfig) -> HandlerResult<Wanted> {
    let roles = config.roles.as_deref().map(super::names).transpose()?.map(as_stored);
    let password = match config.password {
        None => WantedPassword::Keep,
        Some(given) if given.0.is_empty() => WantedPassword::Replace(None),
        Some(given) => WantedPassword::Replace(Some(call.state.password_for(name, &given).await?)),
    };
    Ok(Wanted::User { roles, password })
}

fn validate_token(config: TokenConfig) -> HandlerResult<Wanted> {
    if config.token.is_none() {
        return Err(bad_body("token: is required, because the response contains no secrets"));
    }
    let (_, mut token) = super::token_from_json(config)?;
    token.roles = as_stored(token.roles);
    Ok(Wanted::Token(token))
}

fn as_stored(mut roles: Vec<Box<str>>) -> Vec<Box<str>> {
    roles.sort_unstable();
    roles.dedup();
    roles
}

/// Starts an error's detail with the object that caused it.
fn about(section: &str, name: &str, error: impl Into<HttpError>) -> HttpError {
    let mut error = error.into();
    error.0.detail = format!("{section}.{name}: {}", error.0.detail);
    error
}

/// Returns a change for each object that differs from the current state, and a precondition for each of the others. The
/// entry is rejected if any object changes first.
async fn plan(call: &Context, wanted: &[(Box<str>, Wanted)]) -> HandlerResult<Vec<AuthChange>> {
    call.await_freshness(&Selection::All, Freshness::default()).await?;
    admin::read_policy(&call.state, |view, _| wanted.iter().map(|(name, it)| it.change(view, name)).collect())
}

impl Wanted {
    fn change(&self, view: View<'_>, name: &str) -> HandlerResult<AuthChange> {
        match self {
            Self::Role(role) => change_of(view, "roles", name, |stored: Option<&Role>| {
                let kept = stored.and_then(|it| it.limits.write_rate);
                let mut role = role.clone();
                role.limits.write_rate = role.limits.write_rate.or(kept).filter(|rate| *rate > 0);
                (stored != Some(&role)).then_some(role)
            }),
            Self::User { roles, password } => change_of(view, "users", name, |stored: Option<&User>| {
                let mut user = stored.cloned().unwrap_or_default();
                if let Some(roles) = roles {
                    user.roles.clone_from(roles);
                }
                if let WantedPassword::Replace(password) = password {
                    user.password = *password;
                }
                (stored != Some(&user)).then_some(user)
            }),
            Self::Token(token) => change_of(view, "tokens", name, |stored: Option<&AccessToken>| {
                stored.is_none_or(|stored| !is_same_token(stored, token)).then(|| token.clone())
            }),
        }
    }
}

/// `replacement` returns `None` to keep the stored object.
fn change_of<T: AuthRecord>(
    view: View<'_>,
    section: &str,
    name: &str,
    replacement: impl FnOnce(Option<&T>) -> Option<T>,
) -> HandlerResult<AuthChange> {
    let stored = admin::read::<T>(view, name);
    let precondition = stored.as_ref().map_or(Precondition::Absent, |(_, at)| Precondition::Matches(*at));
    match replacement(stored.as_ref().map(|(record, _)| record)) {
        Some(record) => record.change(name.into(), precondition).map_err(|error| about(section, name, error)),
        None => Ok(AuthChange::Require { kind: T::KIND, name: name.into(), precondition }),
    }
}

/// Replacing an identical token would restart its lifetime.
fn is_same_token(stored: &AccessToken, wanted: &AccessToken) -> bool {
    let ttl = |token: &AccessToken| token.expires.map(|end| end.since(token.created_at));
    stored.digest == wanted.digest
        && stored.user == wanted.user
        && stored.roles == wanted.roles
        && ttl(stored) == ttl(wanted)
        && stored.expires.is_none_or(|end| local_log_time() < end)
}

/// Names the token whose secret another token has, if there is one.
fn name_duplicate_secret(call: &Context, changes: &[AuthChange], error: ApiError) -> HttpError {
    for change in changes {
        if let AuthChange::Token { name, token, .. } = change
            && admin::read_policy(&call.state, |_, policy| {
                policy.token(&token.digest).is_some_and(|it| it.key != AuthKeyKind::Token.key(name))
            })
        {
            return about("tokens", name, error);
        }
    }
    error.into()
}

fn reply(
    call: &Context,
    done: &AppReply<()>,
    changes: &[AuthChange],
    wanted: &[(Box<str>, Wanted)],
) -> Reply<AuthTxnResult> {
    let mut body = AuthTxnResult::default();
    body.revision = done.revision.0;
    // An object that another request has deleted in the meantime is left out.
    for change in changes {
        match change {
            AuthChange::Role { name, .. } => body.roles.extend(read_json::<Role>(call, name)),
            AuthChange::User { name, .. } => body.users.extend(read_json::<User>(call, name)),
            AuthChange::Token { name, .. } => body.tokens.extend(read_json::<AccessToken>(call, name)),
            _ => {}
        }
    }

    let mut reply = Reply::written(done, &body);
    reply.extensions_mut().insert(AuditNote(audit_detail(&body, wanted), None));
    reply
}

/// Describes the changed objects, or only names them if that would be too long.
fn audit_detail(changed: &AuthTxnResult, wanted: &[(Box<str>, Wanted)]) -> String {
    let mut detail = serde_json::to_string(changed).unwrap_or_default();
    if detail.len() > MAX_AUDIT_BYTES {
        let roles = changed.roles.iter().map(|it| format!("roles.{}", it.name));
        let users = changed.users.iter().map(|it| format!("users.{}", it.name));
        let tokens = changed.tokens.iter().map(|it| format!("tokens.{}", it.name));
        let names: Vec<_> = roles.chain(users).chain(tokens).collect();
        detail = format!("{} objects changed: {}", names.len(), names.join(" "));
    }

    let users: BTreeSet<&str> = changed.users.iter().map(|it| it.name.as_str()).collect();
    for (name, object) in wanted.iter().filter(|(name, _)| users.contains(&**name)) {
        if let Wanted::User { password: WantedPassword::Replace(password), .. } = object {
            detail.extend([
                if password.is_some() { ", with" } else { ", without" },
                " a password for ",
                name,
            ]);
        }
    }

    if detail.len() > MAX_AUDIT_BYTES {
        detail.truncate(detail.floor_char_boundary(MAX_AUDIT_BYTES));
        detail.push('…');
    }
    detail
}
