//! etcd's Lease service. All TTLs are whole seconds.

use bytes::Bytes;
use coracle_api::Code::PermissionDenied;
use coracle_app::access::Want;
use coracle_app::etcd::{has_lost_leader, lease};
use coracle_app::rest::{Leave, Woken};
use coracle_store::access::{Names, Use, Verb};
use coracle_store::etcd::LONGEST_TTL;
use coracle_store::{Millis, SessionId};
use futures::{FutureExt, Stream, StreamExt, TryStreamExt, future, stream};
use tonic::Code;

use crate::call::{Answer, Call, Said};
use crate::gate::exit::{Exit, Note};
use crate::wire::lease::{
    GrantRequest, Granted, Lease, LeasesResponse, TimeToLiveRequest, TimeToLiveResponse,
};
use crate::wire::{Bare, Nothing};
use crate::{errors, kv};

/// Minimum TTL in seconds. As in etcd, a shorter TTL is raised to this, because the lease would not survive an
/// election.
const SHORTEST: i64 = 2;
/// Maximum concurrent renewals per stream. A client renews all of its leases on one stream.
const AT_ONCE: usize = 1_024;

pub async fn grant(call: Call, request: GrantRequest) -> Answer<Granted> {
    let ttl = request.ttl.max(SHORTEST);
    let millis = Millis(ttl.cast_unsigned().saturating_mul(1000));
    if millis > LONGEST_TTL {
        return Err(errors::etcd(Code::OutOfRange, "too large lease TTL"));
    }
    let (id, revision) =
        lease::grant(&call.app, call.caller(), kv::lease(request.id), millis).await.said()?;
    Ok(Granted { header: call.header(revision), id: id.0.cast_signed(), ttl })
}

pub async fn revoke(call: Call, request: Lease) -> Answer<Bare> {
    let id = session(request.id);
    call.pass.count_closing(&call.app, id).await.said()?;
    let is_foreign = call.app.is_anothers(&call.pass.principal, id);
    let note = || Note::new(format!("the lease of another id={id}").into());
    let exit = is_foreign.then(|| Exit { guest: call.guest.clone(), note: Some(note()) });
    let revoked = lease::revoke(&call.app, call.caller(), id).await.said();
    let revision = match exit {
        Some(mut exit) => exit.leave(revoked, false),
        None => revoked,
    }?;
    Ok(Bare { header: call.header(revision) })
}

/// `Lease.LeaseKeepAlive`. Sends one response per request, in order. An expired lease gets a TTL of 0, not an error.
pub fn keep_alive(
    call: Call,
    requests: impl Stream<Item = Answer<Lease>> + Send + 'static,
) -> Answer<impl Stream<Item = Answer<Granted>> + Send> {
    let (app, place) = (call.app.clone(), call.app.open_stream().said()?);
    let (needs_leader, call) = (call.needs_leader, std::sync::Arc::new(call));
    let renew = move |Lease { id }| {
        let call = call.clone();
        async move {
            let may = call.pass.is_stranger() || Box::pin(may_renew(&call, session(id))).await?;
            let ttl =
                if may { lease::renew(&call.app, &call.caller(), session(id)).await.said()? } else { None };
            Ok(Granted {
                header: call.header_now(),
                id,
                ttl: ttl.map_or(0, |ttl| ttl.as_secs().cast_signed()),
            })
        }
    };
    let stopping = async move {
        let _place = place;
        loop {
            match app.rest(future::pending::<()>(), None).await {
                Woken::Leave(why) if why == Leave::Draining || (needs_leader && has_lost_leader(&app)) => {
                    return Some(Err(why.into()).said());
                }
                _ => {}
            }
        }
    };
    let answers = requests.map_ok(renew).try_buffered(AT_ONCE).map(Some).chain(stream::iter([None]));
    let both = stream::select(answers, stopping.into_stream());
    Ok(both.take_while(|answer| future::ready(answer.is_some())).filter_map(future::ready))
}

/// Whether the caller may renew the lease. If not, the lease is reported as expired, because an error would end the
/// renewals of all other leases on the stream.
async fn may_renew(call: &Call, id: SessionId) -> Answer<bool> {
    match call.pass.another().demand(&call.app, Want::Session(id, Use::Renew)).await {
        Err(fault) if lease::is_gone(&fault) => Ok(false),
        Err(fault) if fault.code == PermissionDenied => Ok(!call.refused(&fault)),
        demanded => demanded.said().map(|()| true),
    }
}

pub async fn time_to_live(call: Call, request: TimeToLiveRequest) -> Answer<TimeToLiveResponse> {
    let living =
        lease::read(&call.app, &call.caller(), &call.pass, session(request.id), request.keys).await.said()?;
    let gone =
        TimeToLiveResponse { header: call.header_now(), id: request.id, ttl: -1, ..Default::default() };
    let Some(lease::Living { ttl, left, keys }) = living else { return Ok(gone) };
    let sight = call.pass.sight();
    for key in keys.iter().filter(|key| !sight.reads(|| Some(Names::One((*key).clone())))) {
        call.demand(|| Verb::Read.on(Names::One(key.clone()))).await.said()?;
    }
    Ok(TimeToLiveResponse {
        // Some time has always passed, so the remaining TTL is less than the granted one.
        ttl: left.as_secs().min(ttl.0.saturating_sub(1) / 1000).cast_signed(),
        granted_ttl: (ttl.0 / 1000).cast_signed(),
        keys: keys.iter().map(|key| Bytes::copy_from_slice(key.name())).collect(),
        ..gone
    })
}

pub async fn leases(call: Call, _: Nothing) -> Answer<LeasesResponse> {
    let ids = lease::all(&call.app, &call.caller(), &call.pass).await.said()?;
    let leases = ids.into_iter().map(|id| Lease { id: id.0.cast_signed() }).collect();
    Ok(LeasesResponse { header: call.header_now(), leases })
}

fn session(id: i64) -> SessionId {
    SessionId(id.cast_unsigned())
}
