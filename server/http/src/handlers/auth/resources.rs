//! Handlers that roles, users and tokens share (list, show and remove), and their JSON representations.

use coracle_api::Deleted;
use coracle_api::auth as api;
use coracle_app::ApiError;
use coracle_app::auth::admin::{self, AuthRecord};
use coracle_app::auth::rules;
use coracle_app::calendar::{instant, local_log_time};
use coracle_app::request::objects::ObjectLister;
use coracle_store::auth::{AccessToken, AuthChange, Role, RoleLimits, User};
use coracle_store::{Revision, Selection, View};
use http::StatusCode;
use serde::Serialize;

use crate::handlers::shared::list::Pagination;
use crate::request::call::HttpCall;
use crate::response::problem::HandlerResult;
use crate::response::respond;

/// Index of the name segment in `/v1/auth/roles/{name}`.
const NAME_SEGMENT: usize = 3;

/// Converts a stored role, user or token to its JSON representation.
pub trait AuthResourceJson: AuthRecord {
    type Body: Serialize + Send;

    fn into_json(self, call: &HttpCall, name: &str, revision: Revision) -> Self::Body;
}

impl AuthResourceJson for Role {
    type Body = api::RoleV2;

    fn into_json(self, call: &HttpCall, name: &str, revision: Revision) -> api::RoleV2 {
        let RoleLimits { rate, streams, waits, sessions, bytes, write_rate } = self.limits;
        let mut role = api::RoleV2::default();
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
    type Body = api::User;

    fn into_json(self, _: &HttpCall, name: &str, revision: Revision) -> api::User {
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
    type Body = api::TokenV2;

    fn into_json(self, call: &HttpCall, name: &str, revision: Revision) -> api::TokenV2 {
        let mut token = api::TokenV2::new(name.to_owned(), instant(self.created_at));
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

pub fn name(call: &HttpCall) -> HandlerResult<Box<str>> {
    Ok(admin::validate_name(&call.name(NAME_SEGMENT)?)?)
}

/// Reads a role, user or token from this node's state and returns its JSON representation.
pub fn read_json<T: AuthResourceJson>(call: &HttpCall, name: &str) -> Result<T::Body, ApiError> {
    admin::find::<T>(&call.state, name).map(|(it, revision)| it.into_json(call, name, revision))
}

/// `GET /v1/auth/roles`
pub async fn list<T: AuthResourceJson>(mut call: HttpCall) -> HandlerResult {
    let pagination = Pagination::parse(&mut call, &[b"auth", &[T::KIND as u8]])?;
    let freshness = call.freshness()?;
    call.query.finish()?;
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
    Ok(page.with_items::<T::Body>(items).into_response())
}

/// `GET /v1/auth/roles/{name}`
pub async fn show<T: AuthResourceJson>(mut call: HttpCall) -> HandlerResult {
    let name = name(&call)?;
    super::prepare_read(&mut call).await?;
    Ok(respond::json(StatusCode::OK, call.state.revision(), &read_json::<T>(&call, &name)?))
}

/// `DELETE /v1/auth/users/{name}`
pub async fn remove<T: AuthResourceJson>(mut call: HttpCall) -> HandlerResult {
    let name = name(&call)?;
    let caller = call.write_caller_no_body().await?;
    let done = admin::change(&call.state, caller, vec![AuthChange::Remove(T::KIND, name)]).await?;
    Ok(respond::write_result(
        &done,
        StatusCode::OK,
        &Deleted { deleted: 1, revision: done.revision.0, previous: None },
    ))
}
