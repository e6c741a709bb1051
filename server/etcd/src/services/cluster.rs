//! etcd's Cluster service, and `Maintenance.MoveLeader`.

use coracle_api::ErrorCode;
use coracle_app::cluster::member;
use coracle_app::etcd;
use coracle_raft::node::MemberStatus;
use coracle_raft::types;
use coracle_store::Selection;
use tonic::Code::FailedPrecondition;

use crate::auth::EtcdCaller;
use crate::call::{EtcdCall, GrpcResult, OrStatus};
use crate::errors;
use crate::wire::cluster::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberRequest, MemberUpdateRequest,
    Members, MoveLeaderRequest,
};
use crate::wire::{Header, HeaderResponse};

/// Converts a member to etcd's format. A member that was added by address and has not started yet has an empty name.
/// Unauthenticated callers do not see peer URLs.
pub fn to_etcd_member(to: &EtcdCaller, MemberStatus { id, member, voter, .. }: MemberStatus) -> Member {
    let scheme = if to.app.config.peer_tls_cert.is_some() { "https" } else { "http" };
    Member {
        id,
        peer_urls: (!to.is_unauthenticated)
            .then(|| format!("{scheme}://{}", member.peer))
            .into_iter()
            .collect(),
        name: if member.is_reserved() { String::new() } else { member.name },
        client_urls: Some(member.client).into_iter().filter(|url| !url.is_empty()).collect(),
        is_learner: !voter,
    }
}

/// The member list. Its header has revision 0, because membership is not tied to a revision.
fn members(call: &EtcdCall) -> Members {
    let members = member::all(&call.app).into_iter().map(|member| to_etcd_member(call, member)).collect();
    Members { header: call.header_now().map(|header| Header { revision: 0, ..header }), members }
}

pub async fn list(call: EtcdCall, request: MemberListRequest) -> GrpcResult<Members> {
    if request.linearizable {
        etcd::prepare_read(&call.app, &call.caller(), &Selection::Prefix(Vec::new()), false)
            .await
            .or_status()?;
    }
    member::await_urls(&call.app).await;
    Ok(members(&call))
}

/// `Cluster.MemberAdd`. Whatever the request says, the member is a learner until it has started and caught up, because
/// an absent voter could cost the cluster its majority.
pub async fn add(call: EtcdCall, request: MemberAddRequest) -> GrpcResult<MemberAddResponse> {
    let url = request.peer_urls.first().and_then(|url| url.parse::<http::Uri>().ok());
    let url = url.filter(|url| matches!(url.scheme_str(), Some("http" | "https")) && url.port().is_some());
    let peer = url.as_ref().and_then(http::Uri::authority).filter(|_| request.peer_urls.len() == 1);
    let peer = peer.ok_or_else(|| errors::invalid("given member URLs are invalid"))?.as_str();
    call.audit_detail(|| format!("peer={:?}", peer.rsplit('@').next().unwrap_or_default()));
    let id = member::admit(&call.app, call.caller(), types::Member::reserved(peer, request.is_learner), None)
        .await
        .or_status()?
        .outcome;
    let Members { header, members } = members(&call);
    Ok(MemberAddResponse { header, member: members.iter().find(|member| member.id == id).cloned(), members })
}

pub async fn remove(call: EtcdCall, request: MemberRequest) -> GrpcResult<Members> {
    call.audit_detail(|| format!("id={}", request.id));
    member::remove(&call.app, call.caller(), request.id).await.or_status()?;
    let mut rest = members(&call);
    // This node may not have applied the removal yet.
    rest.members.retain(|member| member.id != request.id);
    Ok(rest)
}

pub async fn promote(call: EtcdCall, request: MemberRequest) -> GrpcResult<Members> {
    call.audit_detail(|| format!("id={}", request.id));
    if member::read(&call.app, request.id).or_status()?.voter {
        return Err(errors::etcd(FailedPrecondition, "can only promote a learner member"));
    }
    match member::promote(&call.app, call.caller(), request.id).await {
        Err(error) if error.code == ErrorCode::NotCaughtUp => Err(errors::etcd(
            FailedPrecondition,
            "can only promote a learner member which is in sync with leader",
        )),
        promoted => promoted.or_status().map(|_| members(&call)),
    }
}

/// `Cluster.MemberUpdate`. It only confirms the current URL, because each member announces its own address.
pub async fn update(call: EtcdCall, request: MemberUpdateRequest) -> GrpcResult<Members> {
    call.audit_detail(|| format!("id={}", request.id));
    if request.peer_urls.is_empty() {
        return Err(errors::invalid("given member URLs are invalid"));
    }
    let current = to_etcd_member(&call, member::read(&call.app, request.id).or_status()?).peer_urls.concat();
    if request.peer_urls.iter().all(|url| url.trim().eq_ignore_ascii_case(&current)) {
        return Ok(members(&call));
    }
    Err(errors::unsupported(&format!(
        "MemberUpdate cannot change a URL: each member announces its own address; restart it with --advertise-peer or --initial-advertise-peer-urls current={current}"
    )))
}

pub async fn move_leader(call: EtcdCall, request: MoveLeaderRequest) -> GrpcResult<HeaderResponse> {
    call.audit_detail(|| format!("id={}", request.target));
    match member::transfer(&call.app, call.caller(), request.target).await {
        Err(error) if matches!(error.code, ErrorCode::NotCaughtUp | ErrorCode::MemberNotFound) => {
            Err(errors::etcd(FailedPrecondition, "bad leader transferee"))
        }
        moved => moved.or_status().map(|_| HeaderResponse::default()),
    }
}
