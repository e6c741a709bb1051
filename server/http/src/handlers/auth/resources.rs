//! Handlers that roles, users and tokens share (list, show and remove), and their JSON representations.

use coracle_api::ErrorCode::{
    AlreadyExists, LastAdmin, NotImplemented, RevisionMismatch, RoleNotFound, TokenNotFound, UserNotFound,
};
use coracle_api::{Deleted, auth as api};
use coracle_app::auth::admin::{self, AuthRecord};
use coracle_app::auth::rules;
use coracle_app::calendar::{instant, local_log_time};
use coracle_app::request::objects::ObjectLister;
use coracle_store::auth::{AccessToken, AuthChange, Role, RoleLimits, User};
use coracle_store::{Selection, View};
use serde::Serialize;

use crate::handlers::prelude::*;
use crate::handlers::shared::list::{PageParams, Pagination};

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/auth/roles", list::<Role>, super::READ_ACCESS).summary("List roles."),
        Endpoint::get("/v1/auth/roles/{name}", show::<Role>, super::READ_ACCESS)
            .summary("Get a role.")
            .problems(&[RoleNotFound]),
        Endpoint::put("/v1/auth/roles/{name}", super::set_role, Admin)
            .summary("Create a role, or replace its rules and limits.")
            .required_body(super::ROLE_EXAMPLE)
            .statuses(&[200, 201])
            .problems(&[AlreadyExists, RoleNotFound, RevisionMismatch, LastAdmin, NotImplemented]),
        Endpoint::delete("/v1/auth/roles/{name}", super::remove_role, Admin)
            .summary("Delete a role and remove it from all users and tokens.")
            .problems(&[RoleNotFound, LastAdmin, NotImplemented]),
        Endpoint::get("/v1/auth/users", list::<User>, super::READ_ACCESS).summary("List users."),
        Endpoint::get("/v1/auth/users/{name}", show::<User>, super::READ_ACCESS)
            .summary("Get a user.")
            .problems(&[UserNotFound]),
        Endpoint::put("/v1/auth/users/{name}", super::set_user, Admin)
            .summary("Create a user, or change its roles or password.")
            .statuses(&[200, 201])
            .problems(&[
                AlreadyExists,
                UserNotFound,
                RoleNotFound,
                RevisionMismatch,
                LastAdmin,
                NotImplemented,
            ]),
        Endpoint::delete("/v1/auth/users/{name}", remove::<User>, Admin)
            .summary("Delete a user and its tokens.")
            .problems(&[UserNotFound, LastAdmin, NotImplemented]),
        Endpoint::get("/v1/auth/tokens", list::<AccessToken>, super::READ_ACCESS).summary("List tokens."),
        Endpoint::get("/v1/auth/tokens/{name}", show::<AccessToken>, super::READ_ACCESS)
            .summary("Get a token, without its secret.")
            .problems(&[TokenNotFound]),
        Endpoint::put("/v1/auth/tokens/{name}", super::new_token, Admin)
            .summary("Create a token. Only this response contains its secret.")
            .required_body(r#"{"roles":["readers"],"ttl":"30d"}"#)
            .statuses(&[201])
            .problems(&[AlreadyExists, UserNotFound, RoleNotFound, TokenNotFound, LastAdmin, NotImplemented]),
        Endpoint::delete("/v1/auth/tokens/{name}", remove::<AccessToken>, Admin)
            .summary("Revoke a token.")
            .problems(&[TokenNotFound, LastAdmin, NotImplemented]),
    ]
}

/// Converts a stored role, user or token to its JSON representation.
pub trait AuthResourceJson: AuthRecord {
    type Shown: Serialize + Send;

    fn into_json(self, call: &Context, name: &str, revision: Revision) -> Self::Shown;
}

impl AuthResourceJson for Role {
    type Shown = api::RoleInfo;

    fn into_json(self, call: &Context, name: &str, revision: Revision) -> api::RoleInfo {
        let RoleLimits { rate, streams, waits, sessions, bytes, write_rate } = self.limits;
        let mut role = api::RoleInfo::default();
        name.clone_into(&mut role.name);
        role.allow = self.rules.iter().map(rules::text).collect();
        role.limits = api::Limits { rate, streams, waits, sessions, bytes };
        role.write_rate = write_rate;
        role.bytes = admin::read_policy(&call.state, |_, policy| policy.used_bytes(name));
        role.revision = revision.0;
        role.warnings = self.rules.iter().filter_map(rules::warning).collect();
        role
    }
}

impl AuthResourceJson for User {
    type Shown = api::User;

    fn into_json(self, _: &Context, name: &str, revision: Revision) -> api::User {
        let roles = self.roles.into_iter().map(Into::into).collect();
        api::User {
            name: name.to_owned(),
            roles,
            has_password: self.password.is_some(),
            revision: revision.0,
        }
    }
}

impl AuthResourceJson for AccessToken {
    type Shown = api::TokenInfo;

    fn into_json(self, call: &Context, name: &str, revision: Revision) -> api::TokenInfo {
        let mut token = api::TokenInfo::new(name.to_owned(), instant(self.created_at));
        token.last_used = call.state.last_use(&self);
        token.roles = self.roles.into_iter().map(Into::into).collect();
        token.user = self.user.map(Into::into);
        token.expires = self.expires.map(instant);
        token.revision = revision.0;
        token.self_issued = self.issuer.is_some();
        token.previous_expires =
            self.previous.map(|(_, end)| end).filter(|end| local_log_time() < *end).map(instant);
        token
    }
}

/// The name of a role, user or token.
pub struct AuthName(pub Box<str>);

impl FromPath for AuthName {
    fn from_path(call: &Context) -> HandlerResult<Self> {
        Ok(Self(admin::validate_name(&call.name(0)?)?))
    }
}

/// Reads a role, user or token from this node's state and returns its JSON representation.
pub fn read_json<T: AuthResourceJson>(call: &Context, name: &str) -> Result<T::Shown, ApiError> {
    admin::find::<T>(&call.state, name).map(|(it, revision)| it.into_json(call, name, revision))
}

async fn list<T: AuthResourceJson>(
    QueryParams(page): QueryParams<PageParams>,
    QueryParams(freshness): QueryParams<Freshness>,
    call: Call,
) -> ApiResult<coracle_api::Page<T::Shown>> {
    let pagination = Pagination::new(page, &[b"auth", &[T::KIND as u8]])?;
    pagination.await_freshness(&call, &Selection::All, freshness).await?;
    let names = |view: View<'_>, after: Option<&str>, limit| admin::names(view, T::KIND, after, limit);
    let show = |view: View<'_>, name: &str| {
        Some((name.to_owned(), admin::read::<T>(view, name)?, view.get(&T::KIND.key(name))?.value.len()))
    };
    let mut page = pagination
        .page_sized(&call, &ObjectLister { names, read: show, scanned_recipe: None }, |(.., bytes)| *bytes)
        .await?;
    let items = std::mem::take(&mut page.items).into_iter();
    let items = items.map(|(name, (it, revision), _)| it.into_json(&call, &name, revision)).collect();
    Ok(page.with_items::<T::Shown>(items).unfiltered_reply())
}

async fn show<T: AuthResourceJson>(
    PathParams(AuthName(name)): PathParams<AuthName>,
    QueryParams(freshness): QueryParams<Freshness>,
    call: Call,
) -> ApiResult<T::Shown> {
    call.await_freshness(&Selection::All, freshness).await?;
    Ok(Reply::read(call.state.revision(), &read_json::<T>(&call, &name)?))
}

async fn remove<T: AuthResourceJson>(
    PathParams(AuthName(name)): PathParams<AuthName>,
    Write(call, caller, ()): Write,
) -> ApiResult<Deleted> {
    let done = admin::change(&call.state, caller, vec![AuthChange::Remove(T::KIND, name)]).await?;
    Ok(Reply::deleted(&done.map(|()| 1)))
}
