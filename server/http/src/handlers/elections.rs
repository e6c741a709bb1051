//! Handlers for `/v1/elections`: campaign, proclaim, resign, renew, transfer and observe.

mod body;

use bytes::Bytes;
use coracle_api as api;
use coracle_app::resources::election::{self as app, ELECTIONS};
use coracle_app::resources::holder::HoldKind;
use coracle_recipes::election::{Campaign, Candidacy, CandidateRef, ElectionDetails, MAX_VALUE_BYTES};
use coracle_store::Value;
use http::StatusCode;

use crate::handlers::shared::claims::{self, ClaimParams, owner, renewed};
use crate::handlers::shared::objects::ResourceReader;
use crate::handlers::shared::watch;
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::request::read::ResponseFormat;
use crate::response::problem::{HandlerResult, bad_query, too_large};
use crate::response::{respond, wire};

static OBJECTS: ResourceReader<ElectionDetails, api::Election> =
    ResourceReader { resource: &ELECTIONS, to_json: body::election, sessions: Some(body::leader_session) };

/// `GET /v1/elections`
pub async fn list(call: HttpCall) -> HandlerResult {
    OBJECTS.list(call).await
}

/// `GET /v1/elections/{name}`: `format=raw` returns only the leader's value.
pub async fn show(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    call.guard_spelling("elections", &name);
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        return watch::open(call, watch_params, OBJECTS.watch_scope(Some(name), String::new())?).await;
    }
    let raw = call.format(&[("json", ResponseFormat::Json), ("raw", ResponseFormat::Raw)])?
        == Some(ResponseFormat::Raw);
    if let Some(revision) = call.prepare_read(ELECTIONS.selection(&name)?).await? {
        return Ok(respond::not_modified(revision));
    }
    if raw {
        return Ok(body::raw_value(&app::proclaimed_value(&call.state, &name)?));
    }
    OBJECTS.object_response(&call, &name, app::not_found).await
}

/// `POST /v1/elections/{name}/campaign`: the body is the value that the candidate publishes once it is the leader.
pub async fn campaign(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let priority = call.query.number("priority", 0..=255)?.and_then(|n| u8::try_from(n).ok()).unwrap_or(0);
    let owner = owner(&mut call)?;
    let params = ClaimParams::parse(&mut call)?;
    let bytes = read_leader_value(&mut call).await?;
    let content_type = crate::request::body::content_type(&call.headers, &bytes)?;
    let claim = app::ElectionClaim(Campaign {
        election: name.into(),
        candidacy: Candidacy { priority, value: Value::from(&*bytes), content_type },
        attach: params.attach(),
        owner,
        wait: params.waits(),
    });
    claims::make_claim(call, params, &bytes, claim).await
}

async fn read_leader_value(call: &mut HttpCall) -> HandlerResult<Bytes> {
    let bytes = call.read_value().await?;
    if bytes.len() > MAX_VALUE_BYTES {
        return Err(too_large("election_value_bytes", MAX_VALUE_BYTES as u64, Some(bytes.len() as u64)));
    }
    Ok(bytes)
}

fn claim(call: &mut HttpCall) -> HandlerResult<CandidateRef> {
    let (election, session, token) = claims::parse_claim_ref(call)?;
    Ok(CandidateRef { election, session, token })
}

/// `POST /v1/elections/{name}/proclaim`: replaces the leader's value. The fencing token is required.
pub async fn proclaim(mut call: HttpCall) -> HandlerResult {
    let claim = claim(&mut call)?;
    if claim.token.is_none() {
        return Err(bad_query("token", "required"));
    }
    let bytes = read_leader_value(&mut call).await?;
    let content_type = crate::request::body::content_type(&call.headers, &bytes)?;
    let caller = call.write_caller(&bytes)?;
    let value = Value::from(&*bytes);
    Ok(renewed(&app::proclaim(&call.state, caller, claim, value, content_type).await?))
}

/// `POST /v1/elections/{name}/resign`: steps down or leaves the wait queue. `rejoin=true` campaigns again from the
/// tail.
pub async fn resign(mut call: HttpCall) -> HandlerResult {
    let claim = claim(&mut call)?;
    let again = call.query.flag("rejoin")?.unwrap_or(false);
    call.claim_name(!again)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::resign(&call.state, caller, claim, again).await?;
    let leader = done.outcome.as_ref().map(|leader| wire::session(leader.session));
    Ok(respond::write_result(&done, StatusCode::OK, &api::Resigned { leader, revision: done.revision.0 }))
}

/// `POST /v1/elections/{name}/renew`: renews the session, if it leads.
pub async fn renew(call: HttpCall) -> HandlerResult {
    claims::renew(call, HoldKind::Election).await
}

/// `POST /v1/elections/{name}/transfer`
pub async fn transfer(call: HttpCall) -> HandlerResult {
    claims::transfer(call, HoldKind::Election).await
}
