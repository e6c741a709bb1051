//! The operations of etcd's KV service: ranges, transactions, compaction and hashing.

mod reading;

use std::sync::Arc;

use coracle_api::Code;
use coracle_store::etcd::{Ask, Found, Gathering, Keys, Query, Step, Transacted, Transaction, farthest};
use coracle_store::gap::{Gap, GapCheck};
use coracle_store::{Family, Key, Level, Outcome, Record, Revision, Selection, Store};
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3;

use super::{ask, ready, revision, settle};
use crate::refusal::{refused, too_large};
use crate::write::Done;
use crate::{App, Caller, Fault};

/// The number of keys scanned per acquisition of the state lock.
const SLICE: usize = 2_000;

/// Reads a range. Also returns the newest revision, whichever revision was read.
///
/// # Errors
/// The revision is compacted or in the future, or the leader cannot be reached in time.
pub async fn range(
    app: &App,
    caller: &Caller,
    query: &Query,
    is_local: bool,
) -> Result<(Found, Revision), Fault> {
    settle(app, caller, &query.keys.selection(), is_local).await?;
    match query.at {
        Some(at) if at < app.node.read(Store::compact_revision) => {
            let at = Box::pin(same_state_later(app, &query.keys, at)).await;
            find(app, &Query { at: Some(at), ..query.clone() }).await
        }
        _ => find(app, query).await,
    }
}

/// A retained revision at which the keys were the same as at the compacted revision `at`. Returns `at` if there is
/// none.
async fn same_state_later(app: &App, keys: &Keys, at: Revision) -> Revision {
    let Some(mut check) = GapCheck::new(&keys.selection(), at) else { return at };
    loop {
        match app.node.read(|store| check.step(store)) {
            Gap::Unfinished => tokio::task::yield_now().await,
            Gap::Changed => return at,
            Gap::Unchanged { until, .. } => return until,
        }
    }
}

/// Reads a range from this node's state as it is.
pub(super) async fn find(app: &App, query: &Query) -> Result<(Found, Revision), Fault> {
    let mut deadline = None;
    loop {
        let mut gathering = Gathering::new(query);
        match scan(app, &query.keys, query.at, |key, record| gathering.take(key, record)).await {
            Ok(newest) => return Ok((gathering.finish(), newest)),
            // The revision of the first batch was compacted. A query without a revision must not fail for that, so
            // retry.
            Err(_) if query.at.is_none() => in_time(*deadline.get_or_insert_with(|| app.deadline()))?,
            Err(fault) => return Err(fault),
        }
    }
}

fn in_time(deadline: Instant) -> Result<(), Fault> {
    if Instant::now() < deadline {
        return Ok(());
    }
    Err(Fault::new(Code::CommitTimeout, "the keys could not be read before the request timed out"))
}

/// Visits keys as of one revision: `at`, or else the current one. Returns the newest revision at the start of the scan.
///
/// # Errors
/// The revision is compacted or in the future.
pub async fn scan(
    app: &App,
    keys: &Keys,
    at: Option<Revision>,
    mut take: impl FnMut(&Key, &Arc<Record>),
) -> Result<Revision, Fault> {
    let mut slice = |store: &Store, keys: &Keys, at| {
        let view = store.etcd_view(at).map_err(|refusal| refused(&refusal, store.revision()))?;
        let mut all = keys.of(view);
        all.by_ref().take(SLICE).for_each(|(key, record)| take(key, record));
        let rest = match (all.next(), keys) {
            (Some((next, _)), Keys::Range(_, end)) => Some(Keys::Range(next.clone(), end.clone())),
            _ => None,
        };
        Ok::<_, Fault>((store.revision(), rest))
    };
    let (newest, mut rest) = app.node.read(|store| slice(store, keys, at))?;
    while let Some(keys) = rest {
        tokio::task::yield_now().await;
        (_, rest) = app.node.read(|store| slice(store, &keys, at.or(Some(newest))))?;
    }
    Ok(newest)
}

/// Runs a transaction. One without writes is served as a read, without a log entry.
///
/// # Errors
/// A step is rejected, in which case no step is applied, or the write fails.
pub async fn transact(
    app: &App,
    caller: Caller,
    transaction: Transaction,
    is_local: bool,
) -> Result<(Transacted, Revision), Fault> {
    if !transaction.has(&|step| !matches!(step, Step::Range(_))) {
        return read(app, &caller, &transaction, is_local).await;
    }
    // From level 7 the state machine makes this check.
    app.node.read(|store| {
        let checked = if store.level() < Level::SEVEN { store.check_scans(&transaction) } else { Ok(()) };
        checked.map_err(|refusal| refused(&refusal, store.revision()))
    })?;
    match ask(app, caller, Ask::Transact(transaction)).await? {
        Done { outcome: Outcome::Etcd(done), revision, .. } => Ok((done, revision)),
        other => Err(Fault::odd(&other)),
    }
}

/// Runs a read-only transaction.
///
/// # Errors
/// A step is rejected, or the leader cannot be reached in time.
pub async fn read(
    app: &App,
    caller: &Caller,
    transaction: &Transaction,
    is_local: bool,
) -> Result<(Transacted, Revision), Fault> {
    settle(app, caller, &Selection::Prefix(vec![Family::KV.0]), is_local).await?;
    Box::pin(reading::read(app, transaction, caller.deadline)).await
}

/// Compacts the history before `floor`. Returns the newest revision.
///
/// # Errors
/// The revision is already compacted or in the future, or the write fails.
pub async fn compact(app: &App, caller: Caller, floor: Revision) -> Result<Revision, Fault> {
    let deadline = caller.deadline;
    let revision = ask(app, caller, Ask::Compact(floor)).await?.revision;
    // A compaction creates no revision to wait for.
    app.barrier(deadline).await.map_err(Fault::after_entry)?;
    Ok(revision)
}

/// The revision up to which a client has compacted, or 0.
#[must_use]
pub fn floor(app: &App) -> Revision {
    app.node.read(Store::floor)
}

/// Raises the revision to at least `to`. Returns the resulting revision.
///
/// # Errors
/// `to` is too high, or the write fails.
pub async fn leap(app: &App, caller: Caller, to: Revision) -> Result<Revision, Fault> {
    Ok(ask(app, caller, Ask::Leap(to)).await?.revision)
}

/// Checks whether [`bump_revision`] would accept `to` now. Returns the current revision.
///
/// # Errors
/// `to` is too high, or not all members support the operation.
pub async fn try_leap(app: &App, caller: &Caller, to: Revision) -> Result<Revision, Fault> {
    ready(app, caller).await?;
    let most = farthest(app.node.figures().now);
    if to > most { Err(too_large("revision", most.0, Some(to.0))) } else { Ok(revision(app)) }
}

/// A hash of all keys at a revision. It is the same on all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hashed {
    pub hash: u64,
    pub at: Revision,
    /// The revision up to which a client has compacted, or 0.
    pub floor: Revision,
    pub newest: Revision,
}

/// Hashes the keys in this node's state.
///
/// # Errors
/// The revision is compacted or in the future.
pub async fn hash(app: &App, caller: &Caller, at: Option<Revision>) -> Result<Hashed, Fault> {
    let all = Keys::Range(Key::new(Family::KV, &[]), None);
    settle(app, caller, &all.selection(), true).await?;
    let mut hasher = Box::new(Xxh3::new());
    let newest = scan(app, &all, at, |key, record| {
        let Record { value, create_revision, mod_revision, version, session, .. } = &**record;
        let (lengths, lease) = ([key.name().len() as u64, value.len() as u64], session.map_or(0, |id| id.0));
        for number in lengths.into_iter().chain([create_revision.0, mod_revision.0, *version, lease]) {
            hasher.update(&number.to_le_bytes());
        }
        hasher.update(key.name());
        hasher.update(value);
    });
    let newest = newest.await?;
    Ok(Hashed { hash: hasher.digest(), at: at.unwrap_or(newest), floor: floor(app), newest })
}
