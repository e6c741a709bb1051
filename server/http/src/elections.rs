//! Handlers for `/v1/elections`: campaign, proclaim, resign, renew, transfer and observe.

mod body;

use bytes::Bytes;
use coracle_api as api;
use coracle_app::election::{self as app, ELECTIONS};
use coracle_recipes::election::{Campaign, Candidacy, Claim, Shown, VALUE_BYTES};
use coracle_store::Value;
use http::StatusCode;

use crate::ask::call::Call;
use crate::ask::read::Format;
use crate::forms::claims::{self, Asked, owner, renewed};
use crate::forms::objects::{NAME, Objects};
use crate::forms::watch;
use crate::say::problem::{Answer, bad_query, too_large};
use crate::say::{respond, wire};

pub use body::tell;

static OBJECTS: Objects<Shown, api::Election> =
    Objects { family: &ELECTIONS, say: body::election, sessions: Some(body::leading) };

/// `GET /v1/elections`
pub async fn list(call: Call) -> Answer {
    OBJECTS.list(call).await
}

/// `GET /v1/elections/{name}`: `format=raw` returns only the leader's value.
pub async fn show(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    call.claims("elections", &name);
    if let Some(watching) = watch::asked(&mut call)? {
        return watch::open(call, watching, OBJECTS.scope(Some(name), String::new())?).await;
    }
    let raw = call.format(&[("json", Format::Json), ("raw", Format::Raw)])? == Some(Format::Raw);
    if let Some(revision) = call.ready(ELECTIONS.selection(&name)?).await? {
        return Ok(respond::not_modified(revision));
    }
    if raw {
        return Ok(body::bare(&app::said(&call.edge, &name)?));
    }
    OBJECTS.answer(&call, &name, app::not_found).await
}

/// `POST /v1/elections/{name}/campaign`: the body is the value that the candidate publishes once it is the leader.
pub async fn campaign(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let priority = call.query.number("priority", 0..=255)?.and_then(|n| u8::try_from(n).ok()).unwrap_or(0);
    let owner = owner(&mut call)?;
    let asked = Asked::of(&mut call)?;
    let bytes = said(&mut call).await?;
    let content_type = crate::ask::body::content_type(&call.headers, &bytes)?;
    let claim = app::Campaign(Campaign {
        election: name.into(),
        candidacy: Candidacy { priority, value: Value::from(&*bytes), content_type },
        attach: asked.attach(),
        owner,
        wait: asked.waits(),
    });
    claims::answer(call, asked, &bytes, claim).await
}

async fn said(call: &mut Call) -> Answer<Bytes> {
    let bytes = call.value().await?;
    if bytes.len() > VALUE_BYTES {
        return Err(too_large("election_value_bytes", VALUE_BYTES as u64, Some(bytes.len() as u64)));
    }
    Ok(bytes)
}

fn claim(call: &mut Call) -> Answer<Claim> {
    let (election, session, token) = claims::named(call)?;
    Ok(Claim { election, session, token })
}

/// `POST /v1/elections/{name}/proclaim`: replaces the leader's value. The fencing token is required.
pub async fn proclaim(mut call: Call) -> Answer {
    let claim = claim(&mut call)?;
    if claim.token.is_none() {
        return Err(bad_query("token", "required"));
    }
    let bytes = said(&mut call).await?;
    let content_type = crate::ask::body::content_type(&call.headers, &bytes)?;
    let caller = call.caller(&bytes)?;
    let value = Value::from(&*bytes);
    Ok(renewed(&app::proclaim(&call.edge, caller, claim, value, content_type).await?))
}

/// `POST /v1/elections/{name}/resign`: steps down or leaves the wait queue. `rejoin=true` campaigns again from the
/// tail.
pub async fn resign(mut call: Call) -> Answer {
    let claim = claim(&mut call)?;
    let again = call.query.flag("rejoin")?.unwrap_or(false);
    call.claim(!again)?;
    let caller = call.changes().await?;
    let done = app::resign(&call.edge, caller, claim, again).await?;
    let leader = done.outcome.as_ref().map(|leader| wire::session(leader.session));
    Ok(respond::done(&done, StatusCode::OK, &api::Resigned { leader, revision: done.revision.0 }))
}

/// `POST /v1/elections/{name}/renew`: renews the session, if it leads.
pub async fn renew(mut call: Call) -> Answer {
    let claim = claim(&mut call)?;
    let caller = call.renews(claim.session).await?;
    Ok(renewed(&app::renew(&call.edge, &caller, &claim).await?))
}

/// `POST /v1/elections/{name}/transfer`
pub async fn transfer(mut call: Call) -> Answer {
    let claim = claim(&mut call)?;
    let to = call.session("to")?;
    let caller = call.changes().await?;
    Ok(renewed(&app::transfer(&call.edge, caller, claim, to).await?))
}
