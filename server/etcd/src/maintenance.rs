//! ① ⑦ The service Maintenance, and the gRPC health check.

use coracle_app::access::Ending;
use coracle_app::etcd::{VERSION, kv};
use coracle_app::{App, cluster, health, member};
use coracle_store::Revision;

use crate::call::{Answer, Call, Said};
use crate::errors;
use crate::gate::Access;
use crate::wire::cluster::{
    Alarm, AlarmRequest, AlarmResponse, HashResponse, HealthResponse, StatusResponse,
};
use crate::wire::kv::RevisionRequest;
use crate::wire::{Bare, Nothing};

/// Alarms, by their numbers.
const NOSPACE: i32 = 1;
const CORRUPT: i32 = 2;

/// Of this node. They are what is so, and end by themselves.
pub fn alarms(app: &App) -> Vec<(i32, &'static str)> {
    let alarms =
        [(health::is_full(app), (NOSPACE, "NOSPACE")), (cluster::status(app).diverged, (CORRUPT, "CORRUPT"))];
    alarms.into_iter().filter_map(|(is_on, alarm)| is_on.then_some(alarm)).collect()
}

pub async fn status(call: Call, _: Nothing) -> Answer<StatusResponse> {
    let status = cluster::status(&call.app);
    let leaderless = status.leader.is_none().then(|| errors::no_leader().message().to_owned());
    let alarms =
        alarms(&call.app).into_iter().map(|(_, name)| format!("memberID:{} alarm:{name} ", status.id));
    let sees_counts = call.sees_counts();
    let count = |count: u64| if sees_counts { count } else { 0 };
    // Tools divide by it.
    let size = count(status.live_bytes).max(1).cast_signed();
    Ok(StatusResponse {
        header: call.header_now(),
        version: VERSION.to_owned(),
        db_size: size,
        leader: status.leader.unwrap_or_default(),
        raft_index: count(status.committed),
        raft_term: status.term,
        raft_applied_index: count(status.applied),
        errors: leaderless.into_iter().chain(alarms).collect(),
        db_size_in_use: size,
        is_learner: member::read(&call.app, status.id).is_ok_and(|own| !own.voter),
        storage_version: VERSION.to_owned(),
        db_size_quota: count(status.settings.quota_bytes).try_into().unwrap_or(i64::MAX),
        downgrade_info: Some(Nothing {}),
    })
}

pub async fn alarm(call: Call, request: AlarmRequest) -> Answer<AlarmResponse> {
    if request.action != 0 {
        call.administer(Access::Rescues).await.said()?;
    }
    let mut found = alarms(&call.app);
    match request.action {
        0 => found.retain(|(alarm, _)| [0, *alarm].contains(&request.alarm)),
        2 => {
            call.audit("action=DEACTIVATE", Ending::Done(call.app.revision()));
            found.clear();
        }
        _ => return Err(errors::unsupported("alarms come and go with their causes")),
    }
    let alarms = found.into_iter().map(|(alarm, _)| Alarm { member: call.app.id(), alarm }).collect();
    Ok(AlarmResponse { header: call.header_now(), alarms })
}

/// There is nothing to do: a checkpoint gives back its room by itself.
pub async fn defragment(_: Call, _: Nothing) -> Answer<Bare> {
    Ok(Bare::default())
}

pub async fn hash(call: Call, _: Nothing) -> Answer<HashResponse> {
    let HashResponse { header, hash, .. } = hash_kv(call, RevisionRequest::default()).await?;
    Ok(HashResponse { header, hash, ..HashResponse::default() })
}

pub async fn hash_kv(call: Call, request: RevisionRequest) -> Answer<HashResponse> {
    let at = u64::try_from(request.revision).ok().filter(|at| *at > 0).map(Revision);
    let hashed = kv::hash(&call.app, &call.caller(), at).await.said()?;
    Ok(HashResponse {
        header: call.header(hashed.newest),
        hash: u32::try_from(hashed.hash >> 32).unwrap_or_default(),
        compact_revision: if hashed.floor.0 == 0 { -1 } else { hashed.floor.0.cast_signed() },
        hash_revision: hashed.at.0.cast_signed(),
    })
}

pub async fn downgrade(_: Call, _: Nothing) -> Answer<Bare> {
    Err(errors::unsupported("to keep the way back, upgrade with --hold-level"))
}

/// gRPC's own check, which probes of Kubernetes make.
pub async fn check(call: Call, _: Nothing) -> Answer<HealthResponse> {
    Ok(HealthResponse { status: if call.app.is_leaving() { 2 } else { 1 } })
}
