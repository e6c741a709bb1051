//! Handlers that roles, users and tokens share (list, show and remove), and their JSON representations.

use coracle_api::auth as api;
use coracle_api::{Deleted, Instant};
use coracle_app::Fault;
use coracle_app::access::admin::{self, Kept};
use coracle_app::access::rules;
use coracle_app::look::Many;
use coracle_raft::world;
use coracle_store::access::{Change, Limits, Role, Token, User};
use coracle_store::{Revision, Selection, Timestamp, View};
use http::StatusCode;
use serde::Serialize;

use crate::ask::call::Call;
use crate::forms::list::Listing;
use crate::say::problem::Answer;
use crate::say::respond;

/// Index of the name segment in `/v1/auth/roles/{name}`.
const NAME: usize = 3;

/// Converts a stored role, user or token to its JSON representation.
pub trait Said: Kept {
    type Body: Serialize + Send;

    fn say(self, call: &Call, name: &str, revision: Revision) -> Self::Body;
}

impl Said for Role {
    type Body = api::RoleV2;

    fn say(self, call: &Call, name: &str, revision: Revision) -> api::RoleV2 {
        let Limits { rate, streams, waits, sessions, bytes } = self.limits;
        let mut role = api::RoleV2::default();
        name.clone_into(&mut role.name);
        role.allow = self.rules.iter().map(rules::text).collect();
        role.limits = api::Limits { rate, streams, waits, sessions, bytes };
        role.bytes = admin::look(&call.edge, |_, policy| policy.bytes_of(name));
        role.revision = revision.0;
        role.warnings = self.rules.iter().filter_map(rules::warning).collect();
        role
    }
}

impl Said for User {
    type Body = api::User;

    fn say(self, _: &Call, name: &str, revision: Revision) -> api::User {
        let roles = self.roles.into_iter().map(Into::into).collect();
        api::User {
            name: name.to_owned(),
            roles,
            has_password: self.password.is_some(),
            revision: revision.0,
        }
    }
}

impl Said for Token {
    type Body = api::TokenV2;

    fn say(self, call: &Call, name: &str, revision: Revision) -> api::TokenV2 {
        let mut token = api::TokenV2::new(name.to_owned(), instant(self.made));
        token.last_used = call.edge.last_use(&self).map(instant);
        token.roles = self.roles.into_iter().map(Into::into).collect();
        token.user = self.user.map(Into::into);
        token.expires = self.expires.map(instant);
        token.revision = revision.0;
        token.self_issued = self.issuer.is_some();
        token.previous_expires =
            self.previous.map(|(_, end)| end).filter(|end| world::wall() < *end).map(instant);
        token
    }
}

pub fn instant(time: Timestamp) -> Instant {
    Instant::from_unix_ms(time.0)
}

pub fn name(call: &Call) -> Answer<Box<str>> {
    Ok(admin::name(&call.name(NAME)?)?)
}

/// Reads a role, user or token from this node's state and returns its JSON representation.
pub fn said<T: Said>(call: &Call, name: &str) -> Result<T::Body, Fault> {
    admin::find::<T>(&call.edge, name).map(|(it, revision)| it.say(call, name, revision))
}

/// `GET /v1/auth/roles`
pub async fn list<T: Said>(mut call: Call) -> Answer {
    let listing = Listing::of(&mut call, &[b"auth", &[T::KIND as u8]])?;
    let freshness = call.reading()?;
    call.query.done()?;
    listing.settle(&call, &Selection::All, freshness).await?;
    let names = |view: View<'_>, after: Option<&str>, limit| admin::names(view, T::KIND, after, limit);
    let show = |view: View<'_>, name: &str| {
        Some((name.to_owned(), admin::read::<T>(view, name)?, view.get(&T::KIND.key(name))?.value.len()))
    };
    let mut page =
        listing.page_sized(&call, &Many { names, show, whole: None }, |(.., bytes)| *bytes).await?;
    let items = std::mem::take(&mut page.items).into_iter();
    let items = items.map(|(name, (it, revision), _)| it.say(&call, &name, revision)).collect();
    Ok(page.with::<T::Body>(items).answer())
}

/// `GET /v1/auth/roles/{name}`
pub async fn show<T: Said>(mut call: Call) -> Answer {
    let name = name(&call)?;
    super::settle(&mut call).await?;
    Ok(respond::json(StatusCode::OK, call.edge.revision(), &said::<T>(&call, &name)?))
}

/// `DELETE /v1/auth/users/{name}`
pub async fn remove<T: Said>(mut call: Call) -> Answer {
    let name = name(&call)?;
    let caller = call.changes().await?;
    let done = admin::change(&call.edge, caller, vec![Change::Remove(T::KIND, name)]).await?;
    Ok(respond::done(
        &done,
        StatusCode::OK,
        &Deleted { deleted: 1, revision: done.revision.0, previous: None },
    ))
}
