//! Handlers for `/v1/members`: list, add, promote and remove cluster members, and transfer leadership.

use coracle_api::ErrorCode::{AlreadyExists, MemberNotFound, NotCaughtUp, WouldLoseQuorum};
use coracle_api::{MemberChange, MemberState, Role};
use coracle_app::cluster::{self, member as app};
use coracle_raft::node::{MemberStatus, PendingMemberChange};
use coracle_raft::types::{Member, PublicKey};
use coracle_store::auth::Privilege;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::handlers::prelude::*;
use crate::request::query;
use crate::response::wire::cluster_id;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/members", list, Authenticated)
            .summary("List members.")
            // The operator lists the members in order to query each one's dry run.
            .auth_setup(),
        Endpoint::post("/v1/members", add, Permission::Privilege(Privilege::Join))
            .summary("Add a node as a learner.")
            .audited(Audit::Always)
            .required_body(r#"{"name":"n4","peer":"127.0.0.1:7081","client_url":"http://127.0.0.1:7080"}"#)
            .statuses(&[201])
            .problems(&[AlreadyExists]),
        Endpoint::get("/v1/members/{id}", show, Authenticated)
            .summary("Get a member.")
            .problems(&[MemberNotFound]),
        Endpoint::delete("/v1/members/{id}", remove, Admin)
            .summary("Remove a member permanently.")
            .audited(Audit::Always)
            .problems(&[MemberNotFound, WouldLoseQuorum]),
        Endpoint::post("/v1/members/{id}/promote", promote, Admin)
            .summary("Promote a learner to a voter.")
            .audited(Audit::Always)
            .problems(&[MemberNotFound, NotCaughtUp]),
        Endpoint::post("/v1/members/{id}/transfer", transfer, Admin)
            .summary("Transfer Raft leadership to a voter.")
            .audited(Audit::Always)
            .problems(&[MemberNotFound, NotCaughtUp]),
    ]
}

async fn list(call: Call) -> ApiResult<api::Page<api::Member>> {
    let revision = cluster::status(&call.state).revision;
    let items = app::all(&call.state).iter().map(to_json).collect();
    Ok(Reply::read(revision, &api::Page { items, next_cursor: None, revision: revision.0 }))
}

pub struct MemberId(u64);

impl FromPath for MemberId {
    const PARAMS: &[Param] = &[pattern("^[0-9]{1,20}$").named("id").description("The member's ID.")];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        let name = call.name(0)?;
        Ok(Self(query::number(name.as_bytes(), &(1..=u64::MAX)).ok_or_else(|| app::not_found(&name))?))
    }
}

async fn show(PathParams(MemberId(id)): PathParams<MemberId>, call: Call) -> ApiResult<api::Member> {
    let member = app::read(&call.state, id)?;
    Ok(Reply::read(cluster::status(&call.state).revision, &to_json(&member)))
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

async fn add(Write(call, caller, JsonPayload(body)): Write<JsonPayload<Add>>) -> ApiResult<api::MemberAdded> {
    let member = member(body)?;
    let added = app::admit(&call.state, caller, member, call.client.local_ip).await?;
    let id = added.outcome;
    let answer = api::MemberAdded {
        id: id.to_string(),
        cluster_id: cluster_id(cluster::status(&call.state).cluster),
        members: app::all(&call.state).iter().map(to_json).collect(),
    };
    let reply = Reply::written(&added, &answer)
        .status(StatusCode::CREATED)
        .header(header::LOCATION, Some(format!("/v1/members/{id}")));
    Ok(reply.audit_note(&answer.members.iter().find(|it| it.id == answer.id)))
}

fn member(body: Add) -> HandlerResult<Member> {
    check_name(&body.name).map_err(|detail| bad_body(format!("name: {detail}")))?;
    let peer = match (body.peer, body.peer_url) {
        (Some(peer), None) => peer,
        (None, Some(url)) => url.split("://").last().unwrap_or_default().trim_end_matches('/').to_owned(),
        _ => return Err(bad_body("exactly one of peer and peer_url is required")),
    };
    let (host, port) = peer.rsplit_once(':').unwrap_or_default();
    let is_address = !host.is_empty() && port.parse::<u16>().is_ok();
    if !is_address || peer.len() > limits::NAME_BYTES || peer.chars().any(|c| c.is_control() || c == '/') {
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
    let digits: Option<Vec<u8>> =
        text.chars().take(65).map(|digit| digit.to_digit(16)?.try_into().ok()).collect();
    let digits = digits.filter(|it| it.len() == 64).ok_or_else(|| bad_body("key must be 64 hex digits"))?;
    let key: [u8; 32] = std::array::from_fn(|index| digits[2 * index] * 16 + digits[2 * index + 1]);
    Ok(key.into())
}

async fn promote(
    PathParams(MemberId(id)): PathParams<MemberId>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Member> {
    let done = app::promote(&call.state, caller, id).await?;
    Ok(Reply::written(&done, &to_json(&done.outcome)))
}

async fn transfer(
    PathParams(MemberId(id)): PathParams<MemberId>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Member> {
    let done = app::transfer(&call.state, caller, id).await?;
    Ok(Reply::written(&done, &to_json(&done.outcome)))
}

async fn remove(
    PathParams(MemberId(id)): PathParams<MemberId>,
    Write(call, caller, ()): Write,
) -> ApiResult<Removed> {
    let done = app::remove(&call.state, caller, id).await?;
    Ok(Reply::written(&done, &Removed { removed: id.to_string() }))
}

/// The result of removing a member.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "MemberRemoved")]
pub struct Removed {
    /// The ID of the removed member, which is never reused.
    removed: String,
}

fn to_json(it: &MemberStatus) -> api::Member {
    api::Member {
        id: it.id.to_string(),
        name: it.member.name.clone(),
        peer: it.member.peer.clone(),
        client_url: it.member.client.clone(),
        role: role(it),
        leader: it.leader,
        state: match it.reachable {
            Some(true) => MemberState::Up,
            Some(false) => MemberState::Down,
            None => MemberState::Unknown,
        },
        matched_index: it.matched,
        change: it.change.map(|change| match change {
            PendingMemberChange::Promotion => MemberChange::Promotion,
            PendingMemberChange::Removal => MemberChange::Removal,
        }),
    }
}

pub fn role(it: &MemberStatus) -> Role {
    if it.voter { Role::Voter } else { Role::Learner }
}
