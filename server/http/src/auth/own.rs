//! Self-service handlers: a client looks up its identity, logs in and out, changes its password, and manages its own
//! tokens.

use coracle_api::auth as api;
use coracle_api::{Deleted, Page};
use coracle_app::access::{Proof, admin, refusal_of, rules, self_service};
use coracle_store::access::{Token, User};
use http::StatusCode;

use super::kept;
use crate::ask::call::Call;
use crate::door::exit::Noted;
use crate::door::message::Response;
use crate::say::problem::{Answer, Carried, Refused};
use crate::say::respond;

pub const LOGIN: &str = r#"{"user":"ann","password":"…"}"#;
pub const PASSWORD: &str = r#"{"user":"ann","password":"…","new_password":"…"}"#;
pub const ROTATION: &str = r#"{"overlap":"10m"}"#;
pub const OWN_TOKEN: &str = r#"{"ttl":"30d"}"#;

/// `GET /v1/auth/me`
pub async fn me(mut call: Call) -> Answer {
    super::settle(&mut call).await?;
    let who = &call.pass.principal;
    let (me, revision) = admin::look(&call.edge, |view, policy| {
        let roles = policy.roles_of(who).map(|(name, _)| name.to_owned()).collect();
        let allow = policy.roles_of(who).flat_map(|(_, role)| role.rules.clone()).collect::<Vec<_>>();
        ((policy.is_closed(), roles, allow), view.revision())
    });
    let (closed, roles, allow) = me;
    let mut me = api::MeV2::default();
    (me.principal, me.closed, me.roles) = (who.0.to_string(), closed, roles);
    me.allow = allow.iter().map(rules::text).collect();
    me.token_name = self_service::token_of(&call.edge, &call.pass).map(|(name, _)| name);
    me.expires = call.pass.expires().map(kept::instant);
    Ok(respond::json(StatusCode::OK, revision, &me))
}

/// `POST /v1/auth/login`
pub async fn login(mut call: Call) -> Answer {
    let api::Login { user, password } = call.secret_json(LOGIN).await?;
    call.query.done()?;
    let done = admin::login(&call.edge, &call.peer.visitor, &user, &password).await;
    let answer = done.map(|done| {
        let body = api::LoggedIn { token: done.outcome.clone(), valid_for: call.edge.config.login_ttl };
        respond::done(&done, StatusCode::OK, &body)
    });
    Ok(of_user(&call, &user, answer.map_err(Refused::from)))
}

/// `PUT /v1/auth/password`
pub async fn password(mut call: Call) -> Answer {
    let api::PasswordChange { user, password, new_password } = call.secret_json(PASSWORD).await?;
    call.query.done()?;
    let done =
        admin::change_password(&call.edge, &call.peer.visitor, &user, [&password, &new_password]).await;
    let answer = done.and_then(|done| {
        Ok(respond::done(&done, StatusCode::OK, &kept::said::<User>(&call, &admin::name(&user)?)?))
    });
    Ok(of_user(&call, &user, answer.map_err(Refused::from)))
}

/// Attributes the request to `user` in the audit log, if that user exists.
fn of_user(call: &Call, user: &str, answer: Answer) -> Response {
    let mut response = answer.unwrap_or_else(Refused::into_response);
    // An error that is not an auth failure says nothing about the user, so it is not attributed to one.
    let is_of_user = response.extensions().get().is_none_or(|Carried(it)| refusal_of(it.code).is_some());
    let who = is_of_user.then(|| call.edge.claimant(&call.peer.visitor, &Proof::password(user, "")));
    response.extensions_mut().insert(Noted(String::new(), who));
    response
}

/// `POST /v1/auth/logout`
pub async fn logout(mut call: Call) -> Answer {
    let caller = call.changes().await?;
    let done = admin::logout(&call.edge, &call.pass, caller).await?;
    let mut response = respond::done(
        &done,
        StatusCode::OK,
        &Deleted { deleted: done.outcome.into(), revision: done.revision.0, previous: None },
    );
    response.extensions_mut().insert(Noted(String::new(), None));
    Ok(response)
}

/// `POST /v1/auth/rotate`
pub async fn rotate(mut call: Call) -> Answer {
    let api::Rotation { overlap, token, .. } = call.secret_json(ROTATION).await?;
    let (secret, caller) = (super::secret(token)?, super::without_key(&mut call)?);
    let done = self_service::rotate(&call.edge, &call.pass, caller, admin::digest(&secret), overlap).await?;
    let mut response = super::made(&call, &done.outcome, secret, &done)?;
    *response.status_mut() = StatusCode::OK;
    Ok(response)
}

/// `GET /v1/auth/own-tokens`
pub async fn tokens(mut call: Call) -> Answer {
    super::settle(&mut call).await?;
    let names = self_service::list(&call.edge, &call.pass);
    let items = names.iter().filter_map(|name| kept::said::<Token>(&call, name).ok()).collect();
    let revision = call.edge.revision();
    Ok(respond::json(StatusCode::OK, revision, &Page { items, next_cursor: None, revision: revision.0 }))
}

/// `PUT /v1/auth/own-tokens/{name}`
pub async fn new_token(mut call: Call) -> Answer {
    let label = kept::name(&call)?;
    let api::OwnTokenConfig { ttl, token, .. } = call.secret_json(OWN_TOKEN).await?;
    let (secret, caller) = (super::secret(token)?, super::without_key(&mut call)?);
    let done =
        self_service::issue(&call.edge, &call.pass, caller, &label, admin::digest(&secret), ttl).await?;
    super::made(&call, &done.outcome, secret, &done)
}

/// `DELETE /v1/auth/own-tokens/{name}`
pub async fn revoke_token(mut call: Call) -> Answer {
    let label = kept::name(&call)?;
    let caller = call.changes().await?;
    let done = self_service::revoke(&call.edge, &call.pass, caller, &label).await?;
    let body = Deleted { deleted: 1, revision: done.revision.0, previous: None };
    Ok(super::noted(respond::done(&done, StatusCode::OK, &body), &body))
}
