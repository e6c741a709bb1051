//! The operations of etcd's Lease service. Every lease is a session, and every session can be used as a lease.

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_raft::node::{RenewError, Unavailable};
use coracle_store::etcd::EtcdCommand;
use coracle_store::{Key, Millis, ResourceType, Revision, Selection, SessionId};

use super::{ensure_ready, prepare_read, prepare_read_or_local, propose_request};
use crate::auth::AuthContext;
use crate::request::backoff::Backoff;
use crate::{ApiError, App, Caller, generate_session_id};

/// The number of sessions listed per acquisition of the state lock.
const BATCH_SIZE: usize = 2_000;

/// Grants a lease. Without `id`, a random ID is generated.
///
/// # Errors
/// The ID is in use, or the write fails.
pub async fn grant(
    app: &App,
    caller: Caller,
    id: Option<SessionId>,
    ttl: Millis,
) -> Result<(SessionId, Revision), ApiError> {
    let id = id.unwrap_or_else(|| generate_session_id(app.epoch()));
    Ok((id, propose_request(app, caller, EtcdCommand::Grant(id, ttl)).await?.revision))
}

/// Revokes a lease, and deletes everything attached to it.
///
/// # Errors
/// There is no such lease, or the write fails.
pub async fn revoke(app: &App, caller: Caller, id: SessionId) -> Result<Revision, ApiError> {
    let done = propose_request(app, caller, EtcdCommand::Revoke(id)).await?;
    app.renewals.forget(id);
    Ok(done.revision)
}

/// Renews a lease. Returns its TTL, or `None` if it has ended.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn renew(app: &App, caller: &Caller, id: SessionId) -> Result<Option<Duration>, ApiError> {
    super::await_first_leader(app).await?;
    ensure_ready(app, caller).await?;
    let mut backoff = Backoff::UNTIL_DEADLINE;
    loop {
        return match app.node.renew(id, caller.deadline).await {
            Ok(ttl) => Ok(Some(ttl)),
            Err(RenewError::Expired) => Ok(None),
            // The connection to the leader is full. An error would end the renewals of all leases on the stream.
            Err(RenewError::Unavailable(Unavailable::Overloaded))
                if Box::pin(backoff.pause(caller.deadline)).await =>
            {
                continue;
            }
            Err(RenewError::Unavailable(unavailable)) => Err(unavailable.into()),
        };
    }
}

/// The state of a live lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveLease {
    pub ttl: Millis,
    /// The remaining TTL according to the leader.
    pub left: Duration,
    pub keys: Vec<Key>,
}

/// Reads a lease, optionally with its keys. A lease that the principal may not see is reported as ended.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn read(
    app: &App,
    caller: &Caller,
    auth: &AuthContext,
    id: SessionId,
    with_keys: bool,
) -> Result<Option<LiveLease>, ApiError> {
    prepare_read(app, caller, &Selection::Session(id), false).await?;
    let left = app.node.remaining_ttls(&[id], caller.deadline).await.pop().flatten();
    auth.recheck(app)?;

    let filter = auth.read_filter();
    let found = app.node.read(|store| {
        let keys = store.view().attached_under(id, &[ResourceType::KV.0]).take_while(|_| with_keys);
        store
            .session(id)
            .filter(|it| filter.allows_session(store.view(), it))
            .map(|session| (session.ttl, keys.cloned().collect()))
    });
    let Some((ttl, keys)) = found else { return Ok(None) };

    if left.is_none() && app.leader().is_none() {
        return Err(Unavailable::NoLeader.into());
    }
    // The leader starts a lease's timer shortly after the grant, with the full TTL.
    Ok(Some(LiveLease { ttl, left: left.unwrap_or(Duration::from_millis(ttl.0)), keys }))
}

/// Lists all leases that the principal may see, ordered by ID.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn all(app: &App, caller: &Caller, auth: &AuthContext) -> Result<Vec<SessionId>, ApiError> {
    prepare_read_or_local(app, caller, &Selection::Prefix(vec![ResourceType::SESSION.0])).await?;
    auth.recheck(app)?;
    let filter = auth.read_filter();
    let mut ids = Vec::new();
    let mut last = None;
    loop {
        last = app.node.read(|store| {
            let slice: Vec<_> = store.view().sessions(last).take(BATCH_SIZE).collect();
            ids.extend(slice.iter().filter(|it| filter.allows_session(store.view(), it)).map(|it| it.id));
            slice.get(BATCH_SIZE - 1).map(|it| it.id)
        });
        if last.is_none() {
            return Ok(ids);
        }
        tokio::task::yield_now().await;
    }
}

/// Whether a request failed because its lease has ended.
#[must_use]
pub fn is_gone(error: &ApiError) -> bool {
    matches!(error.code, ErrorCode::SessionExpired | ErrorCode::EpochChanged)
}
