//! etcd's Lock and Election services.
//!
//! etcd implements them as clients of its other services, so their errors have the gRPC code `Unknown`.

use bytes::Bytes;
use coracle_api::ErrorCode;
use coracle_app::ApiError;
use coracle_app::auth::AuthRequirement;
use coracle_app::etcd::concurrency::{self, ElectionObserver, EtcdGrant, WaiterKey};
use coracle_app::etcd::lease::is_gone;
use coracle_store::auth::{NameSet, SessionAccess, Verb};
use coracle_store::{Key, Record, Revision, Value};
use futures::{Stream, stream};
use tonic::Status;

use crate::call::{EtcdCall, GrpcResult, OrStatus};
use crate::errors;
use crate::services::kv;
use crate::wire::HeaderResponse;
use crate::wire::concurrency::{
    CampaignResponse, ConcurrencyRequest, LeaderKey, LeaderResponse, LockResponse, ProclaimRequest,
    UnlockRequest,
};

fn status(error: &ApiError) -> Status {
    match error.code {
        _ if is_gone(error) => Status::unknown(errors::NO_LEASE),
        ErrorCode::ClaimEnded => Status::unknown("mutex: session is expired"),
        _ => errors::status(error),
    }
}

async fn require(call: &EtcdCall, verb: Verb, name: &[u8]) -> GrpcResult<()> {
    call.require(|| verb.on(concurrency::wait_queue_keys(name).names())).await.or_status()
}

/// Joins the wait queue and waits to be first. All permissions are checked before anything is proposed, because the
/// cleanup for a caller that disconnects runs without authorization.
async fn wait(
    call: &mut EtcdCall,
    request: &ConcurrencyRequest,
    value: Option<Value>,
) -> GrpcResult<EtcdGrant> {
    kv::check_write_size(call, request)?;
    require(call, Verb::Write, &request.name).await?;
    require(call, Verb::Read, &request.name).await?;
    if let Some(lease) = kv::lease(request.lease) {
        call.auth
            .authorize(&call.app, AuthRequirement::Session(lease, SessionAccess::Claim))
            .await
            .map_err(|error| status(&error))?;
    }
    call.release_slot();
    let waited = concurrency::wait(&call.app, call.caller(), &request.name, kv::lease(request.lease), value);
    waited.await.map_err(|error| status(&error))
}

pub async fn lock(mut call: EtcdCall, request: ConcurrencyRequest) -> GrpcResult<LockResponse> {
    let EtcdGrant { key: place, granted_at: came, .. } = wait(&mut call, &request, None).await?;
    Ok(LockResponse { header: call.header(came), key: Bytes::copy_from_slice(place.key.name()) })
}

pub async fn unlock(call: EtcdCall, request: UnlockRequest) -> GrpcResult<HeaderResponse> {
    Ok(HeaderResponse { header: kv::delete_key(&call, key(&request.key)?).await? })
}

fn key(name: &[u8]) -> GrpcResult<Key> {
    kv::key(name).map_err(|status| Status::unknown(status.message()))
}

pub async fn campaign(mut call: EtcdCall, request: ConcurrencyRequest) -> GrpcResult<CampaignResponse> {
    let EtcdGrant { key: WaiterKey { key, created, lease }, requested_at: request_revision, .. } =
        wait(&mut call, &request, Some(request.value[..].into())).await?;
    let leader = LeaderKey {
        name: request.name,
        key: Bytes::copy_from_slice(key.name()),
        rev: created.0.cast_signed(),
        lease: lease.map_or(0, |lease| lease.0.cast_signed()),
    };
    Ok(CampaignResponse { header: call.header(request_revision), leader: Some(leader) })
}

async fn update_leader_key(
    call: &EtcdCall,
    request: &ProclaimRequest,
    value: Option<Value>,
) -> GrpcResult<(bool, HeaderResponse)> {
    kv::check_write_size(call, request)?;
    let leader =
        request.leader.as_ref().ok_or_else(|| Status::unknown("\"leader\" field must be provided"))?;
    let created = Revision(leader.rev.cast_unsigned());
    let lease = kv::lease(leader.lease);
    let place = WaiterKey { key: key(&leader.key)?, created, lease };
    for verb in [Verb::Write, Verb::Read] {
        call.require(|| verb.on(NameSet::One(place.key.clone()))).await.or_status()?;
    }
    let changed = concurrency::change(&call.app, call.caller(), &place, value).await;
    let (was_there, revision) = changed.map_err(|error| status(&error))?;
    Ok((was_there, HeaderResponse { header: call.header(revision) }))
}

pub async fn proclaim(call: EtcdCall, request: ProclaimRequest) -> GrpcResult<HeaderResponse> {
    let (was_there, response) = update_leader_key(&call, &request, Some(request.value[..].into())).await?;
    if was_there { Ok(response) } else { Err(Status::unknown("election: not leader")) }
}

pub async fn resign(call: EtcdCall, request: ProclaimRequest) -> GrpcResult<HeaderResponse> {
    Ok(update_leader_key(&call, &request, None).await?.1)
}

pub async fn leader(call: EtcdCall, request: ConcurrencyRequest) -> GrpcResult<LeaderResponse> {
    require(&call, Verb::Read, &request.name).await?;
    let (first, revision) =
        concurrency::holder(&call.app, &call.caller(), &request.name).await.or_status()?;
    Ok(leader_response(&call, &first.ok_or_else(|| Status::unknown("election: no leader"))?, revision))
}

pub async fn observe(
    call: EtcdCall,
    request: ConcurrencyRequest,
) -> GrpcResult<impl Stream<Item = GrpcResult<LeaderResponse>>> {
    require(&call, Verb::Read, &request.name).await?;
    let observer = ElectionObserver::open(&call.app, &call.caller(), &request.name).await.or_status()?;
    Ok(stream::try_unfold((call, observer), |(call, mut observer)| async move {
        let (first, revision) = observer.next(&call.caller()).await.or_status()?;
        Ok(Some((leader_response(&call, &first, revision), (call, observer))))
    }))
}

fn leader_response(call: &EtcdCall, (key, record): &(Key, Record), revision: Revision) -> LeaderResponse {
    LeaderResponse { header: call.header(revision), kv: Some(kv::key_value(key, record)) }
}
