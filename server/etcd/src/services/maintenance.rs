//! etcd's Maintenance service, and the gRPC health check.

use coracle_app::App;
use coracle_app::auth::AuditOutcome;
use coracle_app::cluster::{self, health, member};
use coracle_app::etcd::{self, VERSION, kv};
use coracle_store::Revision;

use crate::auth::{self, MethodAccess};
use crate::call::{EtcdCall, GrpcResult, OrStatus};
use crate::errors;
use crate::wire::cluster::{
    Alarm, AlarmRequest, AlarmResponse, HashResponse, HealthResponse, StatusResponse,
};
use crate::wire::kv::RevisionRequest;
use crate::wire::{EmptyMessage, HeaderResponse};

/// The values of etcd's `AlarmType`.
const NOSPACE: i32 = 1;
const CORRUPT: i32 = 2;

/// This node's active alarms. They reflect its current state, and clear when their cause does.
pub fn alarms(app: &App) -> Vec<(i32, &'static str)> {
    let alarms =
        [(health::is_full(app), (NOSPACE, "NOSPACE")), (cluster::status(app).diverged, (CORRUPT, "CORRUPT"))];
    alarms.into_iter().filter_map(|(is_on, alarm)| is_on.then_some(alarm)).collect()
}

pub async fn status(call: EtcdCall, _: EmptyMessage) -> GrpcResult<StatusResponse> {
    etcd::await_catch_up(&call.app, call.caller().deadline, true).await.or_status()?;
    let status = cluster::status(&call.app);
    let leaderless = status.leader.is_none().then(|| errors::no_leader().message().to_owned());
    let alarms =
        alarms(&call.app).into_iter().map(|(_, name)| format!("memberID:{} alarm:{name} ", status.id));

    let sees_counts = auth::may_read_stats(&call);
    let count = |count: u64| if sees_counts { count } else { 0 };
    // Never 0, because tools divide by it.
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
        downgrade_info: Some(EmptyMessage {}),
    })
}

pub async fn alarm(call: EtcdCall, request: AlarmRequest) -> GrpcResult<AlarmResponse> {
    if request.action != 0 {
        auth::authorize(&call, MethodAccess::AdminWithoutQuorum).await.or_status()?;
    }

    let mut found = alarms(&call.app);
    match request.action {
        0 => found.retain(|(alarm, _)| [0, *alarm].contains(&request.alarm)),
        2 => {
            call.audit("action=DEACTIVATE", AuditOutcome::Succeeded(call.app.revision()));
            found.clear();
        }
        _ => {
            return Err(errors::unsupported(
                "alarms cannot be activated manually; they are raised and cleared automatically",
            ));
        }
    }

    let alarms = found.into_iter().map(|(alarm, _)| Alarm { member: call.app.id(), alarm }).collect();
    Ok(AlarmResponse { header: call.header_now(), alarms })
}

/// `Maintenance.Defragment`. Does nothing, because the checkpoint releases unused space automatically.
pub async fn defragment(_: EtcdCall, _: EmptyMessage) -> GrpcResult<HeaderResponse> {
    Ok(HeaderResponse::default())
}

pub async fn hash(call: EtcdCall, _: EmptyMessage) -> GrpcResult<HashResponse> {
    let HashResponse { header, hash, .. } = hash_kv(call, RevisionRequest::default()).await?;
    Ok(HashResponse { header, hash, ..HashResponse::default() })
}

pub async fn hash_kv(call: EtcdCall, request: RevisionRequest) -> GrpcResult<HashResponse> {
    let at = u64::try_from(request.revision).ok().filter(|at| *at > 0).map(Revision);
    let hashed = kv::hash(&call.app, &call.caller(), at).await.or_status()?;
    Ok(HashResponse {
        header: call.header(hashed.newest),
        hash: u32::try_from(hashed.hash >> 32).unwrap_or_default(),
        compact_revision: if hashed.floor.0 == 0 { -1 } else { hashed.floor.0.cast_signed() },
        hash_revision: hashed.at.0.cast_signed(),
    })
}

pub async fn downgrade(_: EtcdCall, _: EmptyMessage) -> GrpcResult<HeaderResponse> {
    Err(errors::unsupported("Downgrade is not supported; to be able to roll back, upgrade with --hold-level"))
}

/// The standard gRPC health check, which Kubernetes gRPC probes call.
pub async fn grpc_health_check(call: EtcdCall, _: EmptyMessage) -> GrpcResult<HealthResponse> {
    Ok(HealthResponse { status: if call.app.is_shutting_down() { 2 } else { 1 } })
}
