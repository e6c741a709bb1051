//! The operations of etcd's KV service: ranges, transactions, compaction and hashing.

mod past_ranges;
mod query;
mod read_txn;
mod scan;

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_store::etcd::{
    EtcdCommand, EtcdKeyRange, EtcdOp, EtcdTxn, EtcdTxnResult, RangeQuery, RangeResult, max_bump_revision,
};
use coracle_store::{Key, Outcome, Record, ResourceType, Revision, Selection, Store};
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3;

use self::query::{Sent, run_query};
use super::{ensure_ready, gap, prepare_read, propose_request, revision};
use crate::error::rejection::too_large;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

pub use scan::scan;

const COMPACTION_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Reads a range. Also returns the newest revision, whichever revision was read.
///
/// # Errors
/// The revision is compacted or in the future, the leader cannot be reached in time, this node cannot read its
/// archive now, or it has no room for the response.
pub async fn range(
    app: &App,
    caller: &Caller,
    query: &RangeQuery,
    is_local: bool,
) -> Result<(RangeResult, Revision), ApiError> {
    read_range(app, caller, query, is_local, Sent::Whole).await
}

/// Like [`range`], for a result that is sent in several messages.
///
/// # Errors
/// As [`range`].
pub async fn range_in_parts(
    app: &App,
    caller: &Caller,
    query: &RangeQuery,
    is_local: bool,
) -> Result<(RangeResult, Revision), ApiError> {
    read_range(app, caller, query, is_local, Sent::InParts).await
}

async fn read_range(
    app: &App,
    caller: &Caller,
    query: &RangeQuery,
    is_local: bool,
    sent: Sent,
) -> Result<(RangeResult, Revision), ApiError> {
    prepare_read(app, caller, &query.keys.selection(), is_local).await?;
    match query.at {
        Some(at) if at < app.node.read(Store::compact_revision) => {
            // The keys may have been the same at a revision that is still retained.
            let quiet = Box::pin(gap::check(app, &query.keys.selection(), at)).await?;
            let at = quiet.map_or(at, |quiet| quiet.until);
            run_until_read(app, &RangeQuery { at: Some(at), ..query.clone() }, sent).await
        }
        _ => run_until_read(app, query, sent).await,
    }
}

/// Reads a range from this node's state as it is.
pub(super) async fn range_local(app: &App, query: &RangeQuery) -> Result<(RangeResult, Revision), ApiError> {
    run_until_read(app, query, Sent::Whole).await
}

async fn run_until_read(
    app: &App,
    query: &RangeQuery,
    sent: Sent,
) -> Result<(RangeResult, Revision), ApiError> {
    let mut deadline = None;
    loop {
        match run_query(app, query, query.at, sent).await {
            Ok(found) => return Ok(found),
            Err(error) if error.code == ErrorCode::Overloaded => return Err(error),
            // The revision of the first batch can no longer be read. A query without a revision must not fail for
            // that, so retry.
            Err(_) if query.at.is_none() => check_deadline(*deadline.get_or_insert_with(|| app.deadline()))?,
            Err(error) => return Err(error),
        }
    }
}

fn check_deadline(deadline: Instant) -> Result<(), ApiError> {
    if Instant::now() < deadline {
        return Ok(());
    }
    Err(ApiError::new(ErrorCode::CommitTimeout, "the keys could not be read before the request timed out"))
}

/// Runs a transaction. One without writes is served as a read, without a log entry.
///
/// # Errors
/// A step is rejected, in which case no step is applied, or the write fails.
pub async fn transact(
    app: &App,
    caller: Caller,
    transaction: EtcdTxn,
    is_local: bool,
) -> Result<(EtcdTxnResult, Revision), ApiError> {
    if !transaction.any_op(&|step| !matches!(step, EtcdOp::Range(_))) {
        return read(app, &caller, &transaction, is_local).await;
    }
    if transaction.any_op(&|step| matches!(step, EtcdOp::Range(RangeQuery { at: Some(_), .. }))) {
        return Box::pin(past_ranges::transact(app, caller, &transaction)).await;
    }
    propose_transaction(app, caller, transaction).await
}

async fn propose_transaction(
    app: &App,
    caller: Caller,
    transaction: EtcdTxn,
) -> Result<(EtcdTxnResult, Revision), ApiError> {
    match propose_request(app, caller, EtcdCommand::Transact(transaction)).await? {
        AppReply { outcome: Outcome::Etcd(done), revision, .. } => Ok((done, revision)),
        other => Err(ApiError::unexpected_outcome(&other)),
    }
}

/// Runs a read-only transaction.
///
/// # Errors
/// A step is rejected, or the leader cannot be reached in time.
pub async fn read(
    app: &App,
    caller: &Caller,
    transaction: &EtcdTxn,
    is_local: bool,
) -> Result<(EtcdTxnResult, Revision), ApiError> {
    prepare_read(app, caller, &Selection::Prefix(vec![ResourceType::KV.0]), is_local).await?;

    // Only a log entry can expire a key, and no comparison may treat one as alive after its deadline.
    let now = app.node.log_time();
    if !is_local && app.node.read(|store| store.compares_overdue_keys(transaction, now)) {
        return Box::pin(propose_transaction(app, caller.clone(), transaction.clone())).await;
    }
    Box::pin(read_txn::read(app, transaction, caller.deadline)).await
}

/// Compacts the history before `floor`. Returns the newest revision.
///
/// # Errors
/// The revision is already compacted or in the future, or the write fails.
pub async fn compact(app: &App, caller: Caller, floor: Revision) -> Result<Revision, ApiError> {
    let deadline = caller.deadline;
    let revision = propose_request(app, caller, EtcdCommand::Compact(floor)).await?.revision;
    // A compaction creates no revision to wait for.
    app.read_barrier(deadline).await.map_err(ApiError::with_unknown_effect)?;
    // The leader removes the changes in further entries. Until then, the native API and backups still have them.
    while app.node.read(|store| store.has_pending_etcd_compaction() && store.compact_revision() < floor) {
        if Instant::now() >= deadline {
            return Err(ApiError::new(
                ErrorCode::CommitTimeout,
                "the compaction was accepted, but has not finished yet",
            ));
        }
        tokio::time::sleep(COMPACTION_POLL_INTERVAL).await;
    }
    Ok(revision)
}

/// The revision up to which a client has compacted, or 0.
#[must_use]
pub fn compaction_floor(app: &App) -> Revision {
    app.node.read(Store::etcd_compact_revision)
}

/// Raises the revision to at least `to`. Returns the resulting revision.
///
/// # Errors
/// `to` is too high, or the write fails.
pub async fn bump_revision(app: &App, caller: Caller, to: Revision) -> Result<Revision, ApiError> {
    Ok(propose_request(app, caller, EtcdCommand::BumpRevision(to)).await?.revision)
}

/// Checks whether [`bump_revision`] would accept `to` now. Returns the current revision.
///
/// # Errors
/// `to` is too high, or not all members support the operation.
pub async fn check_revision_bump(app: &App, caller: &Caller, to: Revision) -> Result<Revision, ApiError> {
    ensure_ready(app, caller).await?;
    let most = max_bump_revision(app.node.metrics().now);
    if to > most { Err(too_large("revision", most.0, Some(to.0))) } else { Ok(revision(app)) }
}

/// A hash of all keys at a revision. It is the same on all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeysHash {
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
pub async fn hash(app: &App, caller: &Caller, at: Option<Revision>) -> Result<KeysHash, ApiError> {
    let all = EtcdKeyRange::Range(Key::new(ResourceType::KV, &[]), None);
    prepare_read(app, caller, &all.selection(), true).await?;
    let mut hasher = Box::new(Xxh3::new());
    let newest = scan(app, &all, at, |key, record| {
        let Record { value, create_revision, mod_revision, version, .. } = &**record;
        let session = record.session();
        let lengths = [key.name().len() as u64, value.len() as u64];
        let lease = session.map_or(0, |id| id.0);
        for number in lengths.into_iter().chain([create_revision.0, mod_revision.0, *version, lease]) {
            hasher.update(&number.to_le_bytes());
        }
        hasher.update(key.name());
        hasher.update(value);
    });
    let newest = newest.await?;
    Ok(KeysHash { hash: hasher.digest(), at: at.unwrap_or(newest), floor: compaction_floor(app), newest })
}
