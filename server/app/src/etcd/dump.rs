//! Collects everything that an etcd snapshot can hold, as of one revision: keys, leases, and the sessions that keys are
//! attached to.
//!
//! The dump is read in batches and shares its records with the state. Leases have no history, so they are read first,
//! and then updated under the same acquisition of the state lock that chooses the revision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coracle_api::ErrorCode;
use coracle_raft::node::ReadBudget;
use coracle_store::etcd::EtcdKeyRange;
use coracle_store::{
    Change, HistoryError, Key, KeyLifetime, Millis, Record, ResourceType, Revision, Selection, SessionId,
    Store, Timestamp, session,
};
use tokio::sync::OwnedSemaphorePermit;

use super::{kv, prepare_read_or_local};
use crate::wait::wakeup::EvictionReason;
use crate::{ApiError, App, Caller, calendar};

/// The number of sessions read per acquisition of the state lock.
const BATCH_SIZE: usize = 2_000;
/// An attempt fails if its revision is compacted before it finishes.
const ATTEMPTS: usize = 5;

/// The keys and lease TTLs at one revision.
pub struct EtcdDump {
    pub revision: Revision,
    pub keys: Vec<(Key, Arc<Record>)>,
    /// The changes of that revision, if the history has them.
    pub change: Option<Arc<Change>>,
    pub ttls: BTreeMap<SessionId, Millis>,
}

/// Takes a dump of all acknowledged writes or, without a majority, of this node's state. Also returns the backup slot
/// that it occupies.
///
/// # Errors
/// This node is shutting down, cannot prepare the read, cannot read its archive or is serving too many backups, or
/// every attempt was overtaken by compaction.
pub async fn take(app: &App, caller: &Caller) -> Result<(EtcdDump, OwnedSemaphorePermit), ApiError> {
    if app.is_draining() {
        return Err(EvictionReason::Draining.into());
    }
    let slot = app.backups.acquire_slot()?;
    prepare_read_or_local(app, caller, &Selection::Prefix(Vec::new())).await?;
    for _ in 0..ATTEMPTS {
        // A backup may take longer than a request.
        match ReadBudget::BACKGROUND.scope(Box::pin(attempt(app))).await {
            Ok(Some(dump)) => return Ok((dump, slot)),
            Err(error) if error.code != ErrorCode::Compacted => return Err(error),
            _ => {}
        }
    }
    Err(ApiError::new(
        ErrorCode::Compacted,
        "the history was compacted during every attempt to take the snapshot; retry, or keep more history",
    ))
}

/// Returns `None` if the leases changed too fast to be read as of one revision.
async fn attempt(app: &App) -> Result<Option<EtcdDump>, ApiError> {
    let seen = app.node.read(|store| store.lease_events_after(0).0);
    let mut ttls = leases(app).await;
    let revision = app.node.read(|store| {
        for (id, _) in store.lease_events_after(seen).1? {
            ttls.remove(&id);
            ttls.extend(lease(store, id));
        }
        Some(store.revision())
    });
    let Some(revision) = revision else { return Ok(None) };

    let change = last_change(app, revision).await?;
    let mut keys = Vec::with_capacity(app.node.read(Store::key_count));
    let mut others = BTreeSet::new();
    let all = EtcdKeyRange::Range(Key::new(ResourceType::KV, &[]), None);
    let scan = kv::scan(app, &all, Some(revision), |key, record| {
        others.extend(record.session().filter(|id| !ttls.contains_key(id)));
        keys.push((key.clone(), record.clone()));
    });
    scan.await?;

    let mut reader = app.node.pinned_reader(Some(revision));
    for slice in Vec::from_iter(others).chunks(BATCH_SIZE) {
        let found: Option<Vec<_>> =
            reader.read(|view| slice.iter().map(|id| Some((*id, view.session(*id)?.ttl))).collect()).await?;
        let Some(found) = found else { return Ok(None) };
        ttls.extend(found);
        tokio::task::yield_now().await;
    }

    convert_deadlines(&mut keys, &mut ttls, calendar::local_log_time());
    Ok(Some(EtcdDump { revision, keys, change, ttls }))
}

/// Attaches each key that has a deadline to a new lease for its remaining time, because etcd has no deadlines. Keys that
/// expire in the same second share a lease.
fn convert_deadlines(
    keys: &mut [(Key, Arc<Record>)],
    ttls: &mut BTreeMap<SessionId, Millis>,
    now: Timestamp,
) {
    let mut leases: BTreeMap<u64, SessionId> = BTreeMap::new();
    let mut id = SessionId(0);

    for (_, record) in keys {
        let Some(deadline) = record.deadline() else { continue };
        let seconds = deadline.since(now).0.div_ceil(1000).max(1);
        let lease = *leases.entry(seconds).or_insert_with(|| {
            id.0 += 1;
            while ttls.contains_key(&id) {
                id.0 += 1;
            }
            ttls.insert(id, Millis(seconds * 1000));
            id
        });
        Arc::make_mut(record).lifetime = KeyLifetime::Session(lease);
    }
}

/// Reads the change of `revision`, unless it is compacted or has no event for a plain key.
async fn last_change(app: &App, revision: Revision) -> Result<Option<Arc<Change>>, HistoryError> {
    let before = Revision(revision.0.saturating_sub(1));
    let plain = Selection::Prefix(vec![ResourceType::KV.0]);
    match app.node.changes_after(before, revision, &[plain], 1).await {
        Ok(mut run) => Ok(run.changes.pop()),
        Err(HistoryError::Compacted(_) | HistoryError::BeforeRestore(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads the TTLs of all leases in batches, so not as of a single revision.
async fn leases(app: &App) -> BTreeMap<SessionId, Millis> {
    let mut ttls = BTreeMap::new();
    let mut last = None;
    loop {
        last = app.node.read(|store| {
            let ids: Vec<_> =
                store.view().sessions(last).take(BATCH_SIZE).map(|session| session.id).collect();
            ttls.extend(ids.iter().filter_map(|id| lease(store, *id)));
            ids.get(BATCH_SIZE - 1).copied()
        });
        if last.is_none() {
            return ttls;
        }
        tokio::task::yield_now().await;
    }
}

/// The ID and TTL of a session, if it is alive and is a lease.
fn lease(store: &Store, id: SessionId) -> Option<(SessionId, Millis)> {
    store.get(&session::key(id)).filter(|row| row.is_lease())?;
    Some((id, store.session(id)?.ttl))
}
