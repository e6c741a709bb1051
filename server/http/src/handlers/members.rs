//! Handlers for `/v1/members`: list, add, promote and remove cluster members, and transfer leadership.

mod body;

use coracle_api as api;
use coracle_app::cluster::{self, member as app};
use coracle_raft::types::{Member, PublicKey};
use coracle_store::limits;
use http::{StatusCode, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::handlers::auth::with_audit_note;
use crate::request::call::{HttpCall, check_name};
use crate::request::query;
use crate::response::problem::{HandlerResult, bad_body};
use crate::response::respond;
use crate::response::wire::cluster_id;

pub use body::role;

/// Index of the ID segment in `/v1/members/{id}`.
const ID_SEGMENT: usize = 2;

/// `GET /v1/members`
pub async fn list(call: HttpCall) -> HandlerResult {
    call.query.finish()?;
    let revision = cluster::status(&call.state).revision;
    let items = app::all(&call.state).iter().map(body::member).collect();
    Ok(respond::json(StatusCode::OK, revision, &api::Page { items, next_cursor: None, revision: revision.0 }))
}

fn id(call: &HttpCall) -> HandlerResult<u64> {
    let name = call.name(ID_SEGMENT)?;
    Ok(query::number(name.as_bytes(), &(1..=u64::MAX)).ok_or_else(|| app::not_found(&name))?)
}

/// `GET /v1/members/{id}`
pub async fn show(call: HttpCall) -> HandlerResult {
    let id = id(&call)?;
    call.query.finish()?;
    let member = app::read(&call.state, id)?;
    Ok(respond::json(StatusCode::OK, cluster::status(&call.state).revision, &body::member(&member)))
}

/// The node to add. Give its peer address as `peer` (`HOST:PORT`) or as `peer_url`, with or without a scheme.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "MemberAdd")]
pub struct Add {
    #[serde(default)]
    name: String,
    #[serde(default)]
    peer: Option<String>,
    #[serde(default)]
    peer_url: Option<String>,
    #[serde(default)]
    client_url: String,
    /// The public key of the node's data directory, as 64 hex digits. A repeated request with the same key refers to
    /// the same member.
    #[serde(default)]
    #[schemars(regex(pattern = "^[0-9a-f]{64}$"))]
    key: Option<String>,
}

/// `POST /v1/members`: adds a learner.
pub async fn add(mut call: HttpCall) -> HandlerResult {
    let (body, bytes) = call.json::<Add>().await?;
    let member = member(body)?;
    let caller = call.write_caller(&bytes)?;
    let added = app::admit(&call.state, caller, member, call.client.local_ip).await?;
    let id = added.outcome;
    let answer = api::MemberAdded {
        id: id.to_string(),
        cluster_id: cluster_id(cluster::status(&call.state).cluster),
        members: app::all(&call.state).iter().map(body::member).collect(),
    };
    let mut response = respond::write_result(&added, StatusCode::CREATED, &answer);
    if let Ok(location) = format!("/v1/members/{id}").try_into() {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(with_audit_note(response, &answer.members.iter().find(|it| it.id == answer.id)))
}

fn member(body: Add) -> HandlerResult<Member> {
    check_name(&body.name).map_err(|detail| bad_body(format!("name: {detail}")))?;
    let peer = match (body.peer, body.peer_url) {
        (Some(peer), None) => peer,
        (None, Some(url)) => url.split("://").last().unwrap_or_default().trim_end_matches('/').to_owned(),
        _ => return Err(bad_body("exactly one of peer and peer_url is required")),
    };
    let port = peer
        .rsplit_once(':')
        .and_then(|(host, port)| (!host.is_empty()).then(|| port.parse::<u16>().ok())?);
    if port.is_none() || peer.len() > limits::NAME_BYTES || peer.chars().any(|c| c.is_control() || c == '/') {
        return Err(bad_body("peer must have the form HOST:PORT"));
    }
    if body.client_url.len() > limits::NAME_BYTES || body.client_url.chars().any(char::is_control) {
        return Err(bad_body("client_url is too long or has control characters"));
    }
    let mut member = Member::new(body.name, peer, body.client_url);
    member.key = body.key.as_deref().map(key).transpose()?;
    Ok(member)
}

fn key(text: &str) -> HandlerResult<PublicKey> {
    let invalid = || bad_body("key must be 64 hex digits");
    if text.len() != 64 || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(invalid());
    }
    let mut key = [0; 32];
    for (byte, digits) in key.iter_mut().zip(text.as_bytes().chunks(2)) {
        let digits = std::str::from_utf8(digits).map_err(|_| invalid())?;
        *byte = u8::from_str_radix(digits, 16).map_err(|_| invalid())?;
    }
    Ok(key.into())
}

/// `POST /v1/members/{id}/promote`
pub async fn promote(mut call: HttpCall) -> HandlerResult {
    let id = id(&call)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::promote(&call.state, caller, id).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::member(&done.outcome)))
}

/// `POST /v1/members/{id}/transfer`: makes this member the leader.
pub async fn transfer(mut call: HttpCall) -> HandlerResult {
    let id = id(&call)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::transfer(&call.state, caller, id).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::member(&done.outcome)))
}

/// `DELETE /v1/members/{id}`
pub async fn remove(mut call: HttpCall) -> HandlerResult {
    let id = id(&call)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::remove(&call.state, caller, id).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &Removed { removed: id.to_string() }))
}

/// The result of removing a member.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "MemberRemoved")]
pub struct Removed {
    /// The ID of the removed member, which is never reused.
    removed: String,
}
