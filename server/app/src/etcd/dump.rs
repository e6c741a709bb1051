//! ② All that etcd can hold of the state, as of one revision: the keys, the leases, and the sessions that keys hang on.
//!
//! It is taken a slice at a time and shares its records with the state. Leases are in no history, so they are taken first,
//! and brought up to date under the hold of the lock in which the revision is chosen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coracle_api::Code;
use coracle_store::etcd::Keys;
use coracle_store::{Change, Family, Key, Millis, Record, Revision, Selection, SessionId, Store, session};
use tokio::sync::OwnedSemaphorePermit;

use super::{kv, settle_if_led};
use crate::rest::Leave;
use crate::{App, Caller, Fault};

/// Sessions looked at under one hold of the state's lock.
const SLICE: usize = 2_000;
/// A compaction can overtake an attempt.
const ATTEMPTS: usize = 5;

/// See the module.
pub struct Dump {
    pub revision: Revision,
    pub keys: Vec<(Key, Arc<Record>)>,
    /// What that revision has done, if the history has it.
    pub change: Option<Arc<Change>>,
    pub ttls: BTreeMap<SessionId, Millis>,
}

/// A dump with all that was acknowledged before, or without a majority all that this node has; and its place among the backups of this node.
///
/// # Errors
/// This node does not get to where it may look, or has no place for another.
pub async fn take(app: &App, caller: &Caller) -> Result<(Dump, OwnedSemaphorePermit), Fault> {
    if app.is_draining() {
        return Err(Leave::Draining.into());
    }
    let place = app.backups.place()?;
    settle_if_led(app, caller, &Selection::Prefix(Vec::new())).await?;
    for _ in 0..ATTEMPTS {
        if let Some(dump) = attempt(app).await {
            return Ok((dump, place));
        }
    }
    Err(Fault::new(Code::Compacted, "the history was compacted each time while a snapshot was taken"))
}

async fn attempt(app: &App) -> Option<Dump> {
    let seen = app.node.read(|store| store.leases_after(0).0);
    let mut ttls = leases(app).await;
    let (revision, change) = app.node.read(|store| {
        for (id, _) in store.leases_after(seen).1? {
            ttls.remove(&id);
            ttls.extend(lease(store, id));
        }
        let before = Revision(store.revision().0.saturating_sub(1));
        Some((store.revision(), store.changes_after(before).ok().and_then(|mut last| last.next().cloned())))
    })?;
    let (mut keys, mut others) = (Vec::with_capacity(app.node.read(Store::key_count)), BTreeSet::new());
    let all = Keys::Range(Key::new(Family::KV, &[]), None);
    let scan = kv::scan(app, &all, Some(revision), |key, record| {
        others.extend(record.session.filter(|id| !ttls.contains_key(id)));
        keys.push((key.clone(), record.clone()));
    });
    scan.await.ok()?;
    for slice in Vec::from_iter(others).chunks(SLICE) {
        let found: Option<Vec<_>> = app.node.read(|store| {
            let view = store.view_at(revision).ok()?;
            slice.iter().map(|id| Some((*id, view.session(*id)?.ttl))).collect()
        });
        ttls.extend(found?);
        tokio::task::yield_now().await;
    }
    Some(Dump { revision, keys, change, ttls })
}

/// Each as it is when its turn comes.
async fn leases(app: &App) -> BTreeMap<SessionId, Millis> {
    let (mut ttls, mut last) = (BTreeMap::new(), None);
    loop {
        last = app.node.read(|store| {
            let ids: Vec<_> = store.view().sessions(last).take(SLICE).map(|session| session.id).collect();
            ttls.extend(ids.iter().filter_map(|id| lease(store, *id)));
            ids.get(SLICE - 1).copied()
        });
        if last.is_none() {
            return ttls;
        }
        tokio::task::yield_now().await;
    }
}

/// If it lives, and is no other kind of session.
fn lease(store: &Store, id: SessionId) -> Option<(SessionId, Millis)> {
    store.get(&session::key(id)).filter(|row| coracle_store::etcd::is_lease(row))?;
    Some((id, store.session(id)?.ttl))
}
