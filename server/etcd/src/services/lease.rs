//! etcd's Lease service. All TTLs are whole seconds.

use bytes::Bytes;
use coracle_api::ErrorCode::PermissionDenied;
use coracle_app::auth::AuthRequirement;
use coracle_app::auth::audit::PendingAudit;
use coracle_app::etcd::{ends_wait, lease};
use coracle_app::wait::wakeup::WakeReason;
use coracle_store::auth::{NameSet, SessionAccess, Verb};
use coracle_store::etcd::MAX_LEASE_TTL;
use coracle_store::{Millis, SessionId};
use futures::{FutureExt, Stream, StreamExt, TryStreamExt, future, stream};
use tonic::Code;

use crate::call::{EtcdCall, GrpcResult, OrStatus};
use crate::errors;
use crate::services::kv;
use crate::wire::lease::{
    GrantRequest, Lease, LeaseTtlResponse, LeasesResponse, TimeToLiveRequest, TimeToLiveResponse,
};
use crate::wire::{EmptyMessage, HeaderResponse};

/// Minimum TTL in seconds. As in etcd, a shorter TTL is raised to this, because the lease would not survive an
/// election.
const MIN_TTL_SECONDS: i64 = 2;
/// Maximum concurrent renewals per stream. A client renews all of its leases on one stream.
const MAX_CONCURRENT_RENEWALS: usize = 1_024;

pub async fn grant(call: EtcdCall, request: GrantRequest) -> GrpcResult<LeaseTtlResponse> {
    let ttl = request.ttl.max(MIN_TTL_SECONDS);
    let millis = Millis(ttl.cast_unsigned().saturating_mul(1000));
    if millis > MAX_LEASE_TTL {
        return Err(errors::etcd(Code::OutOfRange, "too large lease TTL"));
    }
    let (id, revision) =
        lease::grant(&call.app, call.caller(), kv::lease(request.id), millis).await.or_status()?;
    Ok(LeaseTtlResponse { header: call.header(revision), id: id.0.cast_signed(), ttl })
}

pub async fn revoke(call: EtcdCall, request: Lease) -> GrpcResult<HeaderResponse> {
    let id = session(request.id);
    call.auth.count_session_close(&call.app, id).await.or_status()?;
    let is_foreign = call.app.is_owned_by_other(&call.auth.principal, id);
    let audit =
        is_foreign.then(|| PendingAudit::start(&call.client, format!("the lease of another id={id}")));
    let revoked = lease::revoke(&call.app, call.caller(), id).await;
    if let Some(audit) = audit {
        audit.finish(revoked.as_ref().copied().map_err(|error| error.code));
    }
    Ok(HeaderResponse { header: call.header(revoked.or_status()?) })
}

/// `Lease.LeaseKeepAlive`. Sends one response per request, in order. An expired lease gets a TTL of 0, not an error.
pub fn keep_alive(
    call: EtcdCall,
    requests: impl Stream<Item = GrpcResult<Lease>> + Send + 'static,
) -> GrpcResult<impl Stream<Item = GrpcResult<LeaseTtlResponse>> + Send> {
    let app = call.app.clone();
    let slot = call.app.admit_renewal_stream().or_status()?;
    let call = std::sync::Arc::new(call);

    let renew = move |Lease { id }| {
        let call = call.clone();
        async move {
            let may = call.auth.is_anonymous() || Box::pin(may_renew(&call, session(id))).await?;
            let ttl = if may {
                lease::renew(&call.app, &call.caller(), session(id)).await.or_status()?
            } else {
                None
            };
            Ok(LeaseTtlResponse {
                header: call.header_now(),
                id,
                ttl: ttl.map_or(0, |ttl| ttl.as_secs().cast_signed()),
            })
        }
    };

    let stopping = async move {
        let _place = slot;
        loop {
            match app.wait_for_wakeup(future::pending::<()>(), None).await {
                WakeReason::Evicted(why) if ends_wait(&app, why) => {
                    return Some(Err(why.into()).or_status());
                }
                _ => {}
            }
        }
    };

    let responses =
        requests.map_ok(renew).try_buffered(MAX_CONCURRENT_RENEWALS).map(Some).chain(stream::iter([None]));
    let both = stream::select(responses, stopping.into_stream());
    Ok(both.take_while(|response| future::ready(response.is_some())).filter_map(future::ready))
}

/// Whether the caller may renew the lease. If not, the lease is reported as expired, because an error would end the
/// renewals of all other leases on the stream.
async fn may_renew(call: &EtcdCall, id: SessionId) -> GrpcResult<bool> {
    match call.auth.fork().authorize(&call.app, AuthRequirement::Session(id, SessionAccess::Renew)).await {
        Err(error) if lease::is_gone(&error) => Ok(false),
        Err(error) if error.code == PermissionDenied => Ok(!call.audit_if_denied(&error)),
        demanded => demanded.or_status().map(|()| true),
    }
}

pub async fn time_to_live(call: EtcdCall, request: TimeToLiveRequest) -> GrpcResult<TimeToLiveResponse> {
    let living = lease::read(&call.app, &call.caller(), &call.auth, session(request.id), request.keys)
        .await
        .or_status()?;
    let gone =
        TimeToLiveResponse { header: call.header_now(), id: request.id, ttl: -1, ..Default::default() };
    let Some(lease::LiveLease { ttl, left, keys }) = living else { return Ok(gone) };
    let read_filter = call.auth.read_filter();
    for key in keys.iter().filter(|key| !read_filter.allows_names(|| Some(NameSet::One((*key).clone())))) {
        call.require(|| Verb::Read.on(NameSet::One(key.clone()))).await.or_status()?;
    }
    Ok(TimeToLiveResponse {
        // Some time has always passed, so the remaining TTL is less than the granted one.
        ttl: left.as_secs().min(ttl.0.saturating_sub(1) / 1000).cast_signed(),
        granted_ttl: (ttl.0 / 1000).cast_signed(),
        keys: keys.iter().map(|key| Bytes::copy_from_slice(key.name())).collect(),
        ..gone
    })
}

pub async fn leases(call: EtcdCall, _: EmptyMessage) -> GrpcResult<LeasesResponse> {
    let ids = lease::all(&call.app, &call.caller(), &call.auth).await.or_status()?;
    let leases = ids.into_iter().map(|id| Lease { id: id.0.cast_signed() }).collect();
    Ok(LeasesResponse { header: call.header_now(), leases })
}

fn session(id: i64) -> SessionId {
    SessionId(id.cast_unsigned())
}
