//! The operations of etcd's Lease service. Every lease is a session, and every session can be used as a lease.

use std::time::Duration;

use coracle_api::Code;
use coracle_raft::node::{Circumstance, RenewError};
use coracle_store::etcd::Ask;
use coracle_store::{Family, Key, Millis, Revision, Selection, SessionId};

use super::{ask, ready, settle, settle_if_led};
use crate::access::Pass;
use crate::backoff::Backoff;
use crate::{App, Caller, Fault, draw_session};

/// The number of sessions listed per acquisition of the state lock.
const SLICE: usize = 2_000;

/// Grants a lease. Without `id`, a random ID is generated.
///
/// # Errors
/// The ID is in use, or the write fails.
pub async fn grant(
    app: &App,
    caller: Caller,
    id: Option<SessionId>,
    ttl: Millis,
) -> Result<(SessionId, Revision), Fault> {
    let id = id.unwrap_or_else(|| draw_session(app.epoch()));
    Ok((id, ask(app, caller, Ask::Grant(id, ttl)).await?.revision))
}

/// Revokes a lease, and deletes everything attached to it.
///
/// # Errors
/// There is no such lease, or the write fails.
pub async fn revoke(app: &App, caller: Caller, id: SessionId) -> Result<Revision, Fault> {
    let done = ask(app, caller, Ask::Revoke(id)).await?;
    app.renewals.forget(id);
    Ok(done.revision)
}

/// Renews a lease. Returns its TTL, or `None` if it has ended.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn renew(app: &App, caller: &Caller, id: SessionId) -> Result<Option<Duration>, Fault> {
    ready(app, caller).await?;
    let mut backoff = Backoff::UNTIL_DEADLINE;
    loop {
        return match app.node.renew(id, caller.deadline).await {
            Ok(ttl) => Ok(Some(ttl)),
            Err(RenewError::Expired) => Ok(None),
            // The connection to the leader is full. An error would end the renewals of all leases on the stream.
            Err(RenewError::Circumstance(Circumstance::Overloaded))
                if Box::pin(backoff.pause(caller.deadline)).await =>
            {
                continue;
            }
            Err(RenewError::Circumstance(circumstance)) => Err(circumstance.into()),
        };
    }
}

/// The state of a live lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Living {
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
    pass: &Pass,
    id: SessionId,
    with_keys: bool,
) -> Result<Option<Living>, Fault> {
    settle(app, caller, &Selection::Session(id), false).await?;
    let left = app.node.validity(&[id], caller.deadline).await.pop().flatten();
    pass.check(app)?;
    let sight = pass.sight();
    let found = app.node.read(|store| {
        let keys = store.view().attached_under(id, &[Family::KV.0]).take_while(|_| with_keys);
        store
            .session(id)
            .filter(|it| sight.session(store.view(), it))
            .map(|session| (session.ttl, keys.cloned().collect()))
    });
    let Some((ttl, keys)) = found else { return Ok(None) };
    if left.is_none() && app.leader().is_none() {
        return Err(Circumstance::NoLeader.into());
    }
    // The leader starts a lease's timer shortly after the grant, with the full TTL.
    Ok(Some(Living { ttl, left: left.unwrap_or(Duration::from_millis(ttl.0)), keys }))
}

/// Lists all leases that the principal may see, ordered by ID.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn all(app: &App, caller: &Caller, pass: &Pass) -> Result<Vec<SessionId>, Fault> {
    settle_if_led(app, caller, &Selection::Prefix(vec![Family::SESSION.0])).await?;
    pass.check(app)?;
    let (sight, mut ids, mut last) = (pass.sight(), Vec::new(), None);
    loop {
        last = app.node.read(|store| {
            let slice: Vec<_> = store.view().sessions(last).take(SLICE).collect();
            ids.extend(slice.iter().filter(|it| sight.session(store.view(), it)).map(|it| it.id));
            slice.get(SLICE - 1).map(|it| it.id)
        });
        if last.is_none() {
            return Ok(ids);
        }
        tokio::task::yield_now().await;
    }
}

/// Whether a request failed because its lease has ended.
#[must_use]
pub fn is_gone(fault: &Fault) -> bool {
    matches!(fault.code, Code::SessionExpired | Code::EpochChanged)
}
