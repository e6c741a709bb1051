//! ② Leases. Each is a session, and each session can be used as one.

use std::time::Duration;

use coracle_api::Code;
use coracle_raft::node::{Circumstance, RenewError};
use coracle_store::etcd::Ask;
use coracle_store::{Family, Key, Millis, Revision, Selection, SessionId};

use super::{ask, ready, settle, settle_if_led};
use crate::access::Pass;
use crate::backoff::Backoff;
use crate::{App, Caller, Fault, draw_session};

/// Sessions listed under one hold of the state's lock.
const SLICE: usize = 2_000;

/// Grant a lease, with an id that is drawn if there is none.
///
/// # Errors
/// The id is taken, and what can go wrong with any change.
pub async fn grant(
    app: &App,
    caller: Caller,
    id: Option<SessionId>,
    ttl: Millis,
) -> Result<(SessionId, Revision), Fault> {
    let id = id.unwrap_or_else(|| draw_session(app.epoch()));
    Ok((id, ask(app, caller, Ask::Grant(id, ttl)).await?.revision))
}

/// End a lease, and all that hangs on it.
///
/// # Errors
/// There is no such lease, and what can go wrong with any change.
pub async fn revoke(app: &App, caller: Caller, id: SessionId) -> Result<Revision, Fault> {
    let done = ask(app, caller, Ask::Revoke(id)).await?;
    app.renewals.forget(id);
    Ok(done.revision)
}

/// Renew a lease. Answers its ttl, or nothing if it has ended.
///
/// # Errors
/// Nobody could be asked in time.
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

/// A lease that lives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Living {
    pub ttl: Millis,
    /// As the leader counts it.
    pub left: Duration,
    pub keys: Vec<Key>,
}

/// Read a lease, with its keys or without. One that the pass may not see has ended.
///
/// # Errors
/// Nobody could be asked in time.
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
    // The leader's clock learns of a lease a moment after its grant, and then gives it all of its time.
    Ok(Some(Living { ttl, left: left.unwrap_or(Duration::from_millis(ttl.0)), keys }))
}

/// All leases that the pass may see, in the order of their ids.
///
/// # Errors
/// Nobody could be asked in time.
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

/// Whether a call has failed because its lease does not live.
#[must_use]
pub fn is_gone(fault: &Fault) -> bool {
    matches!(fault.code, Code::SessionExpired | Code::EpochChanged)
}
