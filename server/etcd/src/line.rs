//! etcd's Lock and Election services.
//!
//! etcd implements them as clients of its other services, so their errors have the gRPC code `Unknown`.

use bytes::Bytes;
use coracle_api::Code;
use coracle_app::Fault;
use coracle_app::access::Want;
use coracle_app::etcd::lease::is_gone;
use coracle_app::etcd::line::{self, Observer, Place, Turn};
use coracle_store::access::{Names, Use, Verb};
use coracle_store::{Key, Record, Revision, Value};
use futures::{Stream, stream};
use tonic::Status;

use crate::call::{Answer, Call, Said};
use crate::wire::Bare;
use crate::wire::line::{
    CampaignResponse, LeaderKey, LeaderResponse, LineRequest, LockResponse, ProclaimRequest, UnlockRequest,
};
use crate::{errors, kv};

fn status(fault: &Fault) -> Status {
    match fault.code {
        _ if is_gone(fault) => Status::unknown(errors::NO_LEASE),
        Code::ClaimEnded => Status::unknown("mutex: session is expired"),
        _ => errors::status(fault),
    }
}

async fn demand(call: &Call, verb: Verb, name: &[u8]) -> Answer<()> {
    call.demand(|| verb.on(line::line(name).names())).await.said()
}

/// Joins the wait queue and waits to be first. All permissions are checked before anything is proposed, because the
/// cleanup for a caller that disconnects runs without authorization.
async fn wait(call: &mut Call, request: &LineRequest, value: Option<Value>) -> Answer<Turn> {
    kv::writable(request)?;
    demand(call, Verb::Write, &request.name).await?;
    demand(call, Verb::Read, &request.name).await?;
    if let Some(lease) = kv::lease(request.lease) {
        call.pass
            .demand(&call.app, Want::Session(lease, Use::Claim))
            .await
            .map_err(|fault| status(&fault))?;
    }
    call.leave_place();
    let waited = line::wait(&call.app, call.caller(), &request.name, kv::lease(request.lease), value);
    waited.await.map_err(|fault| status(&fault))
}

pub async fn lock(mut call: Call, request: LineRequest) -> Answer<LockResponse> {
    let Turn { place, came, .. } = wait(&mut call, &request, None).await?;
    Ok(LockResponse { header: call.header(came), key: Bytes::copy_from_slice(place.key.name()) })
}

pub async fn unlock(call: Call, request: UnlockRequest) -> Answer<Bare> {
    Ok(Bare { header: kv::delete_key(&call, key(&request.key)?).await? })
}

fn key(name: &[u8]) -> Answer<Key> {
    kv::key(name).map_err(|status| Status::unknown(status.message()))
}

pub async fn campaign(mut call: Call, request: LineRequest) -> Answer<CampaignResponse> {
    let Turn { place: Place { key, created, lease }, asked, .. } =
        wait(&mut call, &request, Some(request.value[..].into())).await?;
    let leader = LeaderKey {
        name: request.name,
        key: Bytes::copy_from_slice(key.name()),
        rev: created.0.cast_signed(),
        lease: lease.map_or(0, |lease| lease.0.cast_signed()),
    };
    Ok(CampaignResponse { header: call.header(asked), leader: Some(leader) })
}

async fn change(call: &Call, request: &ProclaimRequest, value: Option<Value>) -> Answer<(bool, Bare)> {
    kv::writable(request)?;
    let leader =
        request.leader.as_ref().ok_or_else(|| Status::unknown("\"leader\" field must be provided"))?;
    let (created, lease) = (Revision(leader.rev.cast_unsigned()), kv::lease(leader.lease));
    let place = Place { key: key(&leader.key)?, created, lease };
    for verb in [Verb::Write, Verb::Read] {
        call.demand(|| verb.on(Names::One(place.key.clone()))).await.said()?;
    }
    let changed = line::change(&call.app, call.caller(), &place, value).await;
    let (was_there, revision) = changed.map_err(|fault| status(&fault))?;
    Ok((was_there, Bare { header: call.header(revision) }))
}

pub async fn proclaim(call: Call, request: ProclaimRequest) -> Answer<Bare> {
    let (was_there, answer) = change(&call, &request, Some(request.value[..].into())).await?;
    if was_there { Ok(answer) } else { Err(Status::unknown("election: not leader")) }
}

pub async fn resign(call: Call, request: ProclaimRequest) -> Answer<Bare> {
    Ok(change(&call, &request, None).await?.1)
}

pub async fn leader(call: Call, request: LineRequest) -> Answer<LeaderResponse> {
    demand(&call, Verb::Read, &request.name).await?;
    let (first, revision) = line::first(&call.app, &call.caller(), &request.name).await.said()?;
    Ok(led(&call, &first.ok_or_else(|| Status::unknown("election: no leader"))?, revision))
}

pub async fn observe(call: Call, request: LineRequest) -> Answer<impl Stream<Item = Answer<LeaderResponse>>> {
    demand(&call, Verb::Read, &request.name).await?;
    let observer = Observer::open(&call.app, &call.caller(), &request.name).await.said()?;
    let observer = observer.with_leader(call.needs_leader);
    Ok(stream::try_unfold((call, observer), |(call, mut observer)| async move {
        let (first, revision) = observer.next(&call.caller()).await.said()?;
        Ok(Some((led(&call, &first, revision), (call, observer))))
    }))
}

fn led(call: &Call, (key, record): &(Key, Record), revision: Revision) -> LeaderResponse {
    LeaderResponse { header: call.header(revision), kv: Some(kv::key_value(key, record)) }
}
