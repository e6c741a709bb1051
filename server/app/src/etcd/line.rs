//! etcd's Lock and Election services. The wait queue is the keys under `NAME/`, ordered by create revision, and the
//! oldest key is the holder.
//!
//! etcd's client libraries write the same keys when they implement locks themselves, so both kinds of clients exclude
//! each other. A waiter is woken by the deletion of the key before its own, so a handover takes one log entry.
//!
//! A client may retry on another node while its first request is stalled, so each request is recorded as a requester of
//! its key ([`coracle_store::claim`]). A waiting key is deleted when its latest request gives up. A holding key is
//! deleted only when all its requests have given up, because one of them may have reported the grant.

use coracle_api::Code;
use coracle_raft::world;
use coracle_store::Step::{Abandon, Ask, Withdraw};
use coracle_store::command::Comparison;
use coracle_store::etcd::{Compare, Keys, Put, Query, Sort, Step, Stepped, Target, Transaction};
use coracle_store::{
    Action, Asker, ClaimId, Claiming, Family, Key, Millis, Operation, Outcome, Record, Revision, SessionId,
    Stake, Value,
};

use super::watch::{Told, Wanted, Watches};
use super::{kv, lease, propose, settle};
use crate::rest::{Leave, Woken};
use crate::withdrawal::{Undo, Withdrawal};
use crate::{App, Caller, Done, Fault};

/// The TTL of the lease that is granted to a request without one.
const TTL: Millis = Millis(60_000);

/// The key of a holder or waiter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub key: Key,
    pub created: Revision,
    pub lease: Option<SessionId>,
}

/// The key range of a wait queue.
#[must_use]
pub fn line(name: &[u8]) -> Keys {
    Keys::Range(Key::new(Family::KV, name).within(&[b"/"]), Some(Key::new(Family::KV, name).within(&[b"0"])))
}

fn oldest(name: &[u8]) -> Query {
    Query { limit: Some(1), sort: Sort::Created, ..Query::of(line(name)) }
}

fn put(key: &Key, value: Value, lease: Option<SessionId>) -> Step {
    Step::Put(Put {
        key: key.clone(),
        value: Some(value),
        lease,
        keeps_lease: false,
        answers_previous: false,
    })
}

/// A one-step transaction that applies only if a field of the key equals `than`.
fn only_if(key: &Key, than: Target, step: Step) -> Transaction {
    let compares = vec![Compare { keys: Keys::One(key.clone()), is: Comparison::Equal, than }];
    Transaction { compares, ..Transaction::of(step) }
}

/// A granted lock or leadership.
#[derive(Debug, Clone)]
pub struct Turn {
    pub place: Place,
    /// The revision of the entry that requested it.
    pub asked: Revision,
    /// The revision at which the grant was observed.
    pub came: Revision,
}

/// Joins a wait queue and waits until the key is first. A lease that is already queued keeps its position, and its key
/// gets `value` if one is given.
///
/// A client that stops waiting leaves the queue. A client that is sent away by a node that shuts down stays in it,
/// because it retries on another node.
///
/// # Errors
/// The lease has ended, the key was deleted during the wait (`claim_ended`), or the node is shutting down.
pub async fn wait(
    app: &App,
    caller: Caller,
    name: &[u8],
    lease: Option<SessionId>,
    value: Option<Value>,
) -> Result<Turn, Fault> {
    let _waiting = app.park()?;
    let lease = match lease {
        Some(lease) => lease,
        None => lease::grant(app, caller.clone(), None, TTL).await?.0,
    };
    // Format the lease ID as Go does, with a sign.
    let sign = if lease.0.cast_signed() < 0 { "-" } else { "" };
    let ending = format!("/{sign}{:x}", lease.0.cast_signed().unsigned_abs());
    let key = Key::new(Family::KV, name).within(&[ending.as_bytes()]);
    let own = Asker { claim: ClaimId::UNNAMED, request: Some(world::random()) };
    let stake = Stake::key(Some(lease), key.clone());
    let delete = Transaction::of(Step::Delete(Keys::One(key.clone()), false));
    let undo = |steps| Some(Undo::Etcd(own, stake.clone(), steps));
    let abandon = (Abandon, delete.clone());
    let mut withdrawal = Withdrawal::new(app, caller.unconditional(), undo(vec![abandon.clone()]));

    let operation = Some(Operation::Etcd(entry(&key, value, lease).into()));
    let claiming = Claiming { step: Ask, asker: own, stakes: vec![stake.clone()], operation };
    let reply = propose(app, caller, Action::Claim(claiming.into())).await?;
    let Done { outcome, revision: asked, .. } = Done::of(reply).inspect_err(|_| withdrawal.settle())?;
    let Outcome::Etcd(done) = outcome else { return Err(Fault::odd(&outcome)) };
    let created = match done.steps.first() {
        Some((_, Stepped::Range(found))) => found.items.first().map_or(asked, |(_, it)| it.create_revision),
        _ => asked,
    };
    let no_older = Target::Created(created.0.cast_signed() - 1);
    let compares = vec![Compare { keys: line(name), is: Comparison::Greater, than: no_older }];
    let unless_first = Transaction { compares, then: Vec::new(), otherwise: delete.then };
    withdrawal.arm(undo(vec![(Withdraw, unless_first), abandon]));

    let place = Place { key, created, lease: Some(lease) };
    let came = async {
        app.catch_up(asked).await?;
        turn(app, name, &place).await
    }
    .await;
    if came.is_ok() || app.is_draining() {
        withdrawal.settle();
    }
    Ok(Turn { came: came.map_err(Fault::after_entry)?, place, asked })
}

/// A transaction that creates the key, or else reads it and updates its value.
fn entry(key: &Key, value: Option<Value>, lease: SessionId) -> Transaction {
    let keys = Keys::One(key.clone());
    let write = put(key, value.clone().unwrap_or_else(|| Vec::new().into()), Some(lease));
    let mut entry = only_if(key, Target::Created(0), write.clone());
    let differs =
        |value| Compare { keys: keys.clone(), is: Comparison::NotEqual, than: Target::Value(value) };
    let renew = value.map(|value| Transaction { compares: vec![differs(value)], ..Transaction::of(write) });
    let look = Step::Range(Query { without_values: true, ..Query::of(keys) });
    entry.otherwise = [look].into_iter().chain(renew.map(Step::Nested)).collect();
    entry
}

async fn turn(app: &App, name: &[u8], place: &Place) -> Result<Revision, Fault> {
    let created = Some((0, place.created.0.cast_signed()));
    let last_two = Query { limit: Some(2), descending: true, created, ..oldest(name) };
    let mut own = app.node.watch(Keys::One(place.key.clone()).selection());
    loop {
        let (found, revision) = kv::find(app, &last_two).await?;
        let is_own =
            |(key, record): &(Key, Record)| *key == place.key && record.create_revision == place.created;
        if !found.items.iter().any(is_own) {
            return Err(Fault::new(Code::ClaimEnded, "the waiter's key was deleted, or its lease has ended"));
        }
        let Some((before, record)) = found.items.iter().find(|item| !is_own(item)) else {
            return Ok(revision);
        };
        let mut watch = app.node.watch(Keys::One(before.clone()).selection());
        let is_there = |key, created| {
            app.node.read(|store| store.get(key).is_some_and(|it| it.create_revision == created))
        };
        while is_there(before, record.create_revision) && is_there(&place.key, place.created) {
            let changed = async {
                tokio::select! {
                    biased;
                    _ = watch.changed() => {}
                    _ = own.changed() => {}
                }
            };
            // A node that is cut off learns of the grant when it reconnects.
            if let Woken::Leave(Leave::Draining) = app.rest(changed, None).await {
                return Err(Leave::Draining.into());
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
    place: &Place,
    value: Option<Value>,
) -> Result<(bool, Revision), Fault> {
    let Place { key, created, lease } = place;
    let step =
        value.map_or_else(|| Step::Delete(Keys::One(key.clone()), false), |value| put(key, value, *lease));
    let transaction = only_if(key, Target::Created(created.0.cast_signed()), step);
    kv::transact(app, caller, transaction, false).await.map(|(done, revision)| (done.succeeded, revision))
}

/// Reads the holder, which is the oldest key in the wait queue.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn first(
    app: &App,
    caller: &Caller,
    name: &[u8],
) -> Result<(Option<(Key, Record)>, Revision), Fault> {
    let (mut found, revision) = kv::range(app, caller, &oldest(name), false).await?;
    Ok((found.items.pop(), revision))
}

/// A stream of an election's leaders, and of every value that they proclaim.
pub struct Observer {
    app: App,
    oldest: Query,
    watches: Watches,
    /// The leader that was last reported.
    first: Option<(Key, Record)>,
    /// Revisions still to be read, the newest first. `None` is the current revision.
    looks: Vec<Option<Revision>>,
}

impl Observer {
    /// Starts observing the election `name`.
    ///
    /// # Errors
    /// The leader cannot be reached in time, or the node has too many streams.
    pub async fn open(app: &App, caller: &Caller, name: &[u8]) -> Result<Self, Fault> {
        let (oldest, mut watches) = (oldest(name), Watches::open(app, None)?);
        settle(app, caller, &oldest.keys.selection(), false).await?;
        let looks = vec![Some(watches.add(caller, 0, Wanted::all_of(&oldest.keys)).await?)];
        Ok(Self { app: app.clone(), oldest, watches, first: None, looks })
    }

    /// See [`WatchSet::with_leader`].
    #[must_use]
    pub fn with_leader(self, leaves_when_cut_off: bool) -> Self {
        Self { watches: self.watches.with_leader(leaves_when_cut_off), ..self }
    }

    /// Returns the next leader or value, and the revision at which it was read.
    ///
    /// # Errors
    /// The node is shutting down.
    pub async fn next(&mut self, caller: &Caller) -> Result<((Key, Record), Revision), Fault> {
        loop {
            while let Some(at) = self.looks.pop() {
                let Ok((mut found, newest)) = kv::find(&self.app, &Query { at, ..self.oldest.clone() }).await
                else {
                    self.looks.insert(0, None);
                    continue;
                };
                let first = found.items.pop();
                let is_newer = |(_, new): &(Key, Record)| {
                    let age = |record: &Record| (record.create_revision, record.mod_revision);
                    self.first.as_ref().is_none_or(|(_, told)| age(told) < age(new))
                };
                if let Some(first) = first.filter(is_newer) {
                    self.first = Some(first.clone());
                    return Ok((first, at.unwrap_or(newest)));
                }
            }
            match self.watches.next().await? {
                Told::Events { events, .. } => {
                    self.looks = events.iter().rev().map(|(revision, _)| Some(*revision)).collect();
                    self.looks.dedup();
                }
                Told::Compacted { .. } => {
                    let caller = caller.clone().until(self.app.deadline());
                    self.looks =
                        vec![Some(self.watches.add(&caller, 0, Wanted::all_of(&self.oldest.keys)).await?)];
                }
                Told::Progress { .. } => {}
            }
        }
    }
}
