//! The operations of etcd's Lease service. Every lease is a session, and every session can be used as a lease.

use std::collections::HashMap;
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_raft::node::{RenewError, Unavailable};
use coracle_store::etcd::EtcdCommand;
use coracle_store::{Key, Millis, ResourceType, Revision, Selection, SessionId, Store};
use tokio::time::Instant;

use super::{await_catch_up, ensure_ready, prepare_read, prepare_read_or_local, propose_request};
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
    Ok(propose_request(app, caller, EtcdCommand::Revoke(id)).await?.revision)
}

/// Renews a lease. Returns its TTL, or `None` if it has ended.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn renew(app: &App, caller: &Caller, id: SessionId) -> Result<Option<Duration>, ApiError> {
    await_catch_up(app, caller.deadline, false).await?;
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
    let Some(left) = remaining_ttl(app, id, caller.deadline).await? else { return Ok(None) };
    auth.recheck(app)?;

    let filter = auth.read_filter();
    let found = app.node.read(|store| {
        let keys = store.view().attached_under(id, &[ResourceType::KV.0]).take_while(|_| with_keys);
        store
            .session(id)
            .filter(|it| filter.allows_session(store.view(), it))
            .map(|session| (session.ttl, keys.cloned().collect()))
    });
    Ok(found.map(|(ttl, keys)| LiveLease { ttl, left, keys }))
}

/// Asks the leader for a lease's remaining TTL, until it knows. Returns `None` if the lease has ended.
async fn remaining_ttl(app: &App, id: SessionId, deadline: Instant) -> Result<Option<Duration>, ApiError> {
    let mut backoff = Backoff::UNTIL_DEADLINE;
    while app.node.read(|store| store.session(id).is_some()) {
        if let Some(left) = app.node.remaining_ttls(&[id], deadline).await.pop().flatten() {
            return Ok(Some(left));
        }
        if !app.can_serve() || !Box::pin(backoff.pause(deadline)).await {
            return Err(Unavailable::NoLeader.into());
        }
    }
    Ok(None)
}

/// Lists all leases that the principal may see, in the order in which they would expire. Without a leader, that is the
/// order of their grants.
///
/// # Errors
/// This node cannot be read in time.
pub async fn all(app: &App, caller: &Caller, auth: &AuthContext) -> Result<Vec<SessionId>, ApiError> {
    prepare_read_or_local(app, caller, &Selection::Prefix(vec![ResourceType::SESSION.0])).await?;
    auth.recheck(app)?;
    let filter = auth.read_filter();
    // Log time has whole milliseconds, in which several leases can be granted.
    let grant_order = app.node.read(recent_grant_order);

    let mut leases = Vec::new();
    let mut last = None;
    loop {
        let mut visible = Vec::new();
        last = app.node.read(|store| {
            let slice: Vec<_> = store.view().sessions(last).take(BATCH_SIZE).collect();
            let allowed = slice.iter().filter(|it| filter.allows_session(store.view(), it));
            visible.extend(allowed.map(|it| (it.id, it.opened)));
            slice.get(BATCH_SIZE - 1).map(|it| it.id)
        });

        let ids: Vec<_> = visible.iter().map(|(id, _)| *id).collect();
        let remaining = app.node.remaining_ttls(&ids, caller.deadline).await;
        let now = Instant::now();
        for ((id, opened), left) in visible.into_iter().zip(remaining) {
            let expires = left.map(|left| now + left);
            leases.push((expires, opened, grant_order.get(&id).copied(), id));
        }

        if last.is_none() {
            leases.sort_unstable();
            return Ok(leases.into_iter().map(|(.., id)| id).collect());
        }
        tokio::task::yield_now().await;
    }
}

/// Numbers the leases that were granted most recently.
fn recent_grant_order(store: &Store) -> HashMap<SessionId, usize> {
    let count = store.lease_events_after(u64::MAX).0;
    let events = store.lease_events_after(count.saturating_sub(BATCH_SIZE as u64)).1;
    events.into_iter().flatten().enumerate().map(|(number, (id, _))| (id, number)).collect()
}

/// Whether a request failed because its lease has ended.
#[must_use]
pub fn is_gone(error: &ApiError) -> bool {
    matches!(error.code, ErrorCode::SessionExpired | ErrorCode::EpochChanged)
}
