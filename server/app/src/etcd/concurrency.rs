//! etcd's Lock and Election services. The wait queue is the keys under `NAME/`, ordered by create revision, and the
//! oldest key is the holder.
//!
//! etcd's client libraries write the same keys when they implement locks themselves, so both kinds of clients exclude
//! each other. A waiter is woken by the deletion of the key before its own, so a handover takes one log entry.
//!
//! A client may retry on another node while its first request is stalled, so each request is recorded as a requester of
//! its key ([`coracle_store::session::claim`]). A waiting key is deleted when its latest request gives up. A holding key is
//! deleted only when all its requests have given up, because one of them may have reported the grant.

use coracle_api::ErrorCode;
use coracle_raft::runtime;
use coracle_store::ClaimStep::{Abandon, Request, Withdraw};
use coracle_store::command::Comparison;
use coracle_store::etcd::{
    EtcdCompare, EtcdCompareTarget, EtcdKeyRange, EtcdOp, EtcdOpResult, EtcdPut, EtcdTxn, EtcdTxnResult,
    RangeQuery, SortField,
};
use coracle_store::{
    Action, ClaimCommand, ClaimId, ClaimedResource, Key, Millis, Operation, Outcome, Record, Requester,
    ResourceType, Revision, SessionId, Value,
};

use super::watch::{EtcdWatchUpdate, WatchSet, WatcherOptions};
use super::{kv, lease, prepare_read, propose};
use crate::request::undo::{RETRY_GRACE, Undo, UndoGuard};
use crate::wait::wakeup::WakeReason;
use crate::{ApiError, App, AppReply, Caller};

/// The TTL of the lease that is granted to a request without one.
const TTL: Millis = Millis(60_000);

/// The key of a holder or waiter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaiterKey {
    pub key: Key,
    pub created: Revision,
    pub lease: Option<SessionId>,
}

/// The key range of a wait queue.
#[must_use]
pub fn wait_queue_keys(name: &[u8]) -> EtcdKeyRange {
    EtcdKeyRange::Range(
        Key::new(ResourceType::KV, name).extended(&[b"/"]),
        Some(Key::new(ResourceType::KV, name).extended(&[b"0"])),
    )
}

fn oldest(name: &[u8]) -> RangeQuery {
    RangeQuery { limit: Some(1), sort: SortField::Created, ..RangeQuery::all(wait_queue_keys(name)) }
}

fn put(key: &Key, value: Value, lease: Option<SessionId>) -> EtcdOp {
    EtcdOp::Put(EtcdPut {
        key: key.clone(),
        value: Some(value),
        lease,
        keeps_lease: false,
        return_previous: false,
    })
}

/// A one-step transaction that applies only if a field of the key equals `than`.
fn only_if(key: &Key, than: EtcdCompareTarget, step: EtcdOp) -> EtcdTxn {
    let compares = vec![EtcdCompare {
        keys: EtcdKeyRange::One(key.clone()),
        comparison: Comparison::Equal,
        target: than,
    }];
    EtcdTxn { compares, ..EtcdTxn::single(step) }
}

/// A granted lock or leadership.
#[derive(Debug, Clone)]
pub struct EtcdGrant {
    pub key: WaiterKey,
    /// The revision of the entry that requested it.
    pub requested_at: Revision,
    /// The revision at which the grant was observed.
    pub granted_at: Revision,
}

/// Joins a wait queue and waits until the key is first. A lease that is already queued keeps its position, and its key
/// gets `value` if one is given.
///
/// A client that stops waiting leaves the queue. A client that is sent away by a node that shuts down stays in it,
/// because it retries on another node. After an outage, it has [`RETRY_GRACE`] to retry.
///
/// # Errors
/// The lease has ended, the key was deleted during the wait (`claim_ended`), or the node is shutting down.
pub async fn wait(
    app: &App,
    caller: Caller,
    name: &[u8],
    lease: Option<SessionId>,
    value: Option<Value>,
) -> Result<EtcdGrant, ApiError> {
    let _waiting = app.admit_waiter()?;
    let lease = match lease {
        Some(lease) => lease,
        None => lease::grant(app, caller.clone(), None, TTL).await?.0,
    };
    let key = key_for_lease(name, lease);

    let own = Requester { claim: ClaimId::UNNAMED, request: Some(runtime::random()) };
    let resource = ClaimedResource::key(Some(lease), key.clone());
    let delete =
        EtcdTxn::single(EtcdOp::Delete { keys: EtcdKeyRange::One(key.clone()), returns_previous: false });
    let undo = |steps| Some(Undo::Etcd(own, resource.clone(), steps));
    let abandon = (Abandon, delete.clone());
    let mut undo_guard = UndoGuard::new(app, caller.unconditional(), undo(vec![abandon.clone()]));

    let operation = Some(Operation::Etcd(enqueue_txn(&key, value, lease).into()));
    let claiming =
        ClaimCommand { step: Request, requester: own, resources: vec![resource.clone()], operation };
    let reply = propose(app, caller, Action::Claim(claiming.into())).await?;
    let AppReply { outcome, revision: request_revision, .. } =
        AppReply::of(reply).inspect_err(|_| undo_guard.disarm())?;
    let Outcome::Etcd(done) = outcome else { return Err(ApiError::unexpected_outcome(&outcome)) };

    let created = existing_create_revision(&done).unwrap_or(request_revision);
    let unless_first = unless_first_txn(name, created, delete.then);
    undo_guard.arm(undo(vec![(Withdraw, unless_first), abandon]));

    let place = WaiterKey { key, created, lease: Some(lease) };
    let came = async {
        app.catch_up(request_revision).await?;
        wait_until_first(app, name, &place).await
    }
    .await;

    if came.is_ok() || app.is_draining() {
        undo_guard.disarm();
    } else if !app.can_serve() {
        drop(undo_guard.with_grace(RETRY_GRACE));
    }
    Ok(EtcdGrant {
        granted_at: came.map_err(ApiError::with_unknown_effect)?,
        key: place,
        requested_at: request_revision,
    })
}

/// The key under which a lease holds or waits.
fn key_for_lease(name: &[u8], lease: SessionId) -> Key {
    // Format the lease ID as Go does, with a sign.
    let sign = if lease.0.cast_signed() < 0 { "-" } else { "" };
    let ending = format!("/{sign}{:x}", lease.0.cast_signed().unsigned_abs());
    Key::new(ResourceType::KV, name).extended(&[ending.as_bytes()])
}

/// A transaction that creates the key, or else reads it and updates its value.
fn enqueue_txn(key: &Key, value: Option<Value>, lease: SessionId) -> EtcdTxn {
    let keys = EtcdKeyRange::One(key.clone());
    let write = put(key, value.clone().unwrap_or_else(|| Vec::new().into()), Some(lease));
    let mut entry = only_if(key, EtcdCompareTarget::Created(0), write.clone());
    let differs = |value| EtcdCompare {
        keys: keys.clone(),
        comparison: Comparison::NotEqual,
        target: EtcdCompareTarget::Value(value),
    };
    let renew = value.map(|value| EtcdTxn { compares: vec![differs(value)], ..EtcdTxn::single(write) });
    let range_op = EtcdOp::Range(RangeQuery { without_values: true, ..RangeQuery::all(keys) });
    entry.otherwise = [range_op].into_iter().chain(renew.map(EtcdOp::Nested)).collect();
    entry
}

/// The create revision of the key, if [`enqueue_txn`] found that it already existed.
fn existing_create_revision(done: &EtcdTxnResult) -> Option<Revision> {
    match done.results.first() {
        Some((_, EtcdOpResult::Range(found))) => found.items.first().map(|(_, it)| it.create_revision),
        _ => None,
    }
}

/// A transaction that applies `steps` unless the key that was created at `created` is first in its wait queue.
fn unless_first_txn(name: &[u8], created: Revision, steps: Vec<EtcdOp>) -> EtcdTxn {
    let no_older = EtcdCompareTarget::Created(created.0.cast_signed() - 1);
    let compares =
        vec![EtcdCompare { keys: wait_queue_keys(name), comparison: Comparison::Greater, target: no_older }];
    EtcdTxn { compares, then: Vec::new(), otherwise: steps }
}

async fn wait_until_first(app: &App, name: &[u8], place: &WaiterKey) -> Result<Revision, ApiError> {
    let created = Some((0, place.created.0.cast_signed()));
    let last_two = RangeQuery { limit: Some(2), descending: true, created, ..oldest(name) };
    let mut own = app.node.watch(EtcdKeyRange::One(place.key.clone()).selection());

    loop {
        let (found, revision) = kv::range_local(app, &last_two).await?;
        let is_own =
            |(key, record): &(Key, Record)| *key == place.key && record.create_revision == place.created;
        if !found.items.iter().any(is_own) {
            return Err(ApiError::new(
                ErrorCode::ClaimEnded,
                "the waiter's key was deleted, or its lease has ended",
            ));
        }

        let Some((before, record)) = found.items.iter().find(|item| !is_own(item)) else {
            return Ok(revision);
        };

        let mut watch = app.node.watch(EtcdKeyRange::One(before.clone()).selection());
        let exists = |key, created| {
            app.node.read(|store| store.get(key).is_some_and(|it| it.create_revision == created))
        };
        while exists(before, record.create_revision) && exists(&place.key, place.created) {
            let changed = async {
                tokio::select! {
                    biased;
                    _ = watch.changed() => {}
                    _ = own.changed() => {}
                }
            };
            if let WakeReason::Evicted(why) = app.wait_for_wakeup(changed, None).await {
                return Err(why.into());
            }
        }
    }
}

/// Updates the key's value, or deletes the key if `value` is `None`. Returns whether the key still existed.
///
/// # Errors
/// The lease has ended, or the write fails.
pub async fn change(
    app: &App,
    caller: Caller,
    place: &WaiterKey,
    value: Option<Value>,
) -> Result<(bool, Revision), ApiError> {
    let WaiterKey { key, created, lease } = place;
    let step = value.map_or_else(
        || EtcdOp::Delete { keys: EtcdKeyRange::One(key.clone()), returns_previous: false },
        |value| put(key, value, *lease),
    );
    let transaction = only_if(key, EtcdCompareTarget::Created(created.0.cast_signed()), step);
    kv::transact(app, caller, transaction, false).await.map(|(done, revision)| (done.succeeded, revision))
}

/// Reads the holder, which is the oldest key in the wait queue.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn holder(
    app: &App,
    caller: &Caller,
    name: &[u8],
) -> Result<(Option<(Key, Record)>, Revision), ApiError> {
    let (mut found, revision) = kv::range(app, caller, &oldest(name), false).await?;
    Ok((found.items.pop(), revision))
}

/// A stream of an election's leaders, and of every value that they proclaim.
pub struct ElectionObserver {
    app: App,
    oldest: RangeQuery,
    watches: WatchSet,
    /// The leader that was last reported.
    last_leader: Option<(Key, Record)>,
    /// Revisions still to be read, the newest first. `None` is the current revision.
    pending_revisions: Vec<Option<Revision>>,
}

impl ElectionObserver {
    /// Starts observing the election `name`.
    ///
    /// # Errors
    /// The leader cannot be reached in time, or the node has too many streams.
    pub async fn open(app: &App, caller: &Caller, name: &[u8]) -> Result<Self, ApiError> {
        let oldest = oldest(name);
        let mut watches = WatchSet::open(app, None)?;
        prepare_read(app, caller, &oldest.keys.selection(), false).await?;
        let watch_ids = vec![Some(watches.add(caller, 0, WatcherOptions::all_of(&oldest.keys)).await?)];
        Ok(Self { app: app.clone(), oldest, watches, last_leader: None, pending_revisions: watch_ids })
    }

    /// Returns the next leader or value, and the revision at which it was read.
    ///
    /// # Errors
    /// The node is shutting down, or cannot read its archive now.
    pub async fn next(&mut self, caller: &Caller) -> Result<((Key, Record), Revision), ApiError> {
        loop {
            while let Some(at) = self.pending_revisions.pop() {
                let query = RangeQuery { at, ..self.oldest.clone() };
                let (mut found, newest) = match kv::range_local(&self.app, &query).await {
                    Err(error) if at.is_none() || error.code == ErrorCode::Compacted => {
                        self.pending_revisions.insert(0, None);
                        continue;
                    }
                    read => read?,
                };

                let first = found.items.pop();
                let is_newer = |(_, new): &(Key, Record)| {
                    let age = |record: &Record| (record.create_revision, record.mod_revision);
                    self.last_leader.as_ref().is_none_or(|(_, previous)| age(previous) < age(new))
                };
                if let Some(first) = first.filter(is_newer) {
                    self.last_leader = Some(first.clone());
                    return Ok((first, at.unwrap_or(newest)));
                }
            }

            match self.watches.next().await? {
                EtcdWatchUpdate::Events { events, .. } => {
                    self.pending_revisions =
                        events.iter().rev().map(|(revision, _)| Some(*revision)).collect();
                    self.pending_revisions.dedup();
                }
                EtcdWatchUpdate::Compacted { .. } => {
                    let caller = caller.clone().with_deadline(self.app.deadline());
                    self.pending_revisions = vec![Some(
                        self.watches.add(&caller, 0, WatcherOptions::all_of(&self.oldest.keys)).await?,
                    )];
                }
                EtcdWatchUpdate::Progress { .. } => {}
            }
        }
    }
}
