//! etcd's KV service.

mod request;
mod write;

use bytes::Bytes;
use coracle_api::ErrorCode;
use coracle_app::etcd::kv;
use coracle_app::request::body_budget::take_room;
use coracle_store::auth::{NameSet, Verb};
use coracle_store::etcd::{EtcdKeyRange, EtcdOp, EtcdOpResult, EtcdTxn, EtcdTxnResult, RangeResult};
use coracle_store::{Key, Record, Revision};
use futures::{Stream, stream};
use tonic::Status;

use crate::call::{EtcdCall, GrpcResult, OrStatus};
use crate::errors;
use crate::wire::kv::{
    DeleteRangeRequest, DeleteRangeResponse, KeyValue, LeapRequest, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RangeStreamResponse, ResponseOp, RevisionRequest, TxnRequest, TxnResponse,
};
use crate::wire::{Header, HeaderResponse};

pub use request::{check_write_size, key, keys, lease};

/// A message of a streamed range ends with the key-value pair that takes it to this many bytes.
const CHUNK_BYTES: usize = 1024 * 1024;
/// A message shares a longer key or value with the state instead of copying it.
const COPIED_BYTES: usize = 128;

pub async fn range(call: EtcdCall, request: RangeRequest) -> GrpcResult<RangeResponse> {
    let query = request::query(&request)?;
    call.require(|| Verb::Read.on(query.keys.names())).await.or_status()?;
    let (found, revision) =
        kv::range(&call.app, &call.caller(), &query, request.serializable).await.or_status()?;
    Ok(range_response(call.header(revision), &found))
}

/// `KV.RangeStream`. Reads the whole range at once, which is cheap because values are shared, and copies them one
/// message at a time.
pub async fn range_stream(
    call: EtcdCall,
    request: RangeRequest,
) -> GrpcResult<impl Stream<Item = GrpcResult<RangeStreamResponse>>> {
    let query = request::query(&request)?;
    let slot = call.app.admit_stream().or_status()?;
    call.require(|| Verb::Read.on(query.keys.names())).await.or_status()?;
    let (found, revision) =
        kv::range_in_parts(&call.app, &call.caller(), &query, request.serializable).await.or_status()?;

    // Each message takes its own room, and would wait behind that of the whole range.
    drop(take_room());
    let RangeResult { items, more, count } = found;
    let mut last =
        Some(range_response(call.header(revision), &RangeResult { items: Vec::new(), more, count }));
    let mut items = items.into_iter().peekable();

    Ok(stream::iter(std::iter::from_fn(move || {
        let _held = &slot;
        let mut kvs = Vec::new();
        let mut bytes = 0;
        while let Some((key, record)) = items.next_if(|_| bytes < CHUNK_BYTES) {
            bytes += key.as_bytes().len() + record.value.len() + size_of::<KeyValue>();
            kvs.push(key_value(&key, &record));
        }
        let rest = if items.peek().is_some() { RangeResponse::default() } else { last.take()? };
        Some(Ok(RangeStreamResponse { range_response: Some(RangeResponse { kvs, ..rest }) }))
    })))
}

pub async fn put(call: EtcdCall, request: PutRequest) -> GrpcResult<PutResponse> {
    let step = request::put(&request)?;
    check_write_size(&call, &request)?;
    run_step(&call, step).await?.put.ok_or_else(unexpected_reply)
}

pub async fn delete(call: EtcdCall, request: DeleteRangeRequest) -> GrpcResult<DeleteRangeResponse> {
    let step = request::delete(&request)?;
    check_write_size(&call, &request)?;
    run_step(&call, step).await?.delete.ok_or_else(unexpected_reply)
}

/// Deletes one key and returns the response header.
pub async fn delete_key(call: &EtcdCall, key: Key) -> GrpcResult<Option<Header>> {
    Ok(run_step(call, EtcdOp::Delete { keys: EtcdKeyRange::One(key), returns_previous: false })
        .await?
        .delete
        .ok_or_else(unexpected_reply)?
        .header)
}

async fn run_step(call: &EtcdCall, step: EtcdOp) -> GrpcResult<ResponseOp> {
    let transaction = EtcdTxn::single(step);
    if transaction.drains() {
        authorize_transaction(call, &transaction).await?;
    }
    authorize_partial_puts(call, &transaction).await?;
    let (done, revision) = write::transact(call, transaction).await?;
    done.results
        .first()
        .map(|(_, stepped)| op_response(call.header(revision), stepped))
        .ok_or_else(unexpected_reply)
}

/// Denies a transaction that the state machine would deny, and counts the denial against the caller's rate limit.
/// A denial is confirmed against the current policy, so it is never stale.
async fn authorize_transaction(call: &EtcdCall, transaction: &EtcdTxn) -> GrpcResult<()> {
    if call.auth.skips_checks() || call.auth.check_etcd(&call.app, transaction).is_ok() {
        return Ok(());
    }
    call.auth.count_request(&call.app, || false).or_status()?;
    Box::pin(call.auth.recheck_linearizable(&call.app)).await.or_status()?;
    call.auth.check_etcd(&call.app, transaction).or_status()
}

/// Requires read permission for each put with `ignore_value` or `ignore_lease`, which reveals whether its key exists.
async fn authorize_partial_puts(call: &EtcdCall, transaction: &EtcdTxn) -> GrpcResult<()> {
    for step in transaction.then.iter().chain(&transaction.otherwise) {
        match step {
            EtcdOp::Put(put) if put.value.is_none() || put.keeps_lease => {
                call.require(|| Verb::Read.on(NameSet::One(put.key.clone()))).await.or_status()?;
            }
            EtcdOp::Nested(nested) => Box::pin(authorize_partial_puts(call, nested)).await?,
            _ => {}
        }
    }
    Ok(())
}

fn unexpected_reply() -> Status {
    Status::internal("coracle: the state machine returned an unexpected reply")
}

pub async fn txn(call: EtcdCall, request: TxnRequest) -> GrpcResult<TxnResponse> {
    let transaction = request::transaction(&request, call.limits().operations)?;
    let has = |is: fn(&EtcdOp) -> bool| transaction.any_op(&is);
    let writes = has(|step| !matches!(step, EtcdOp::Range(_)));
    let only_frees = || {
        let is_cheap = transaction.compares.iter().all(|it| matches!(it.keys, EtcdKeyRange::One(_)));
        writes
            && is_cheap
            && transaction
                .then
                .iter()
                .chain(&transaction.otherwise)
                .all(|it| matches!(it, EtcdOp::Delete { .. }))
    };

    call.auth.count_request(&call.app, only_frees).or_status()?;
    authorize_transaction(&call, &transaction).await?;

    if writes {
        check_write_size(&call, &request)?;
        authorize_partial_puts(&call, &transaction).await?;
        let (done, revision) = write::transact(&call, transaction).await?;
        return Ok(txn_response(call.header(revision), &done));
    }

    let mut operations = request.success.iter().chain(&request.failure);
    let is_local =
        operations.all(|operation| operation.range.as_ref().is_some_and(|range| range.serializable));
    // A transaction with only comparisons is not serializable, because no operation has asked for that.
    let is_local = is_local && !(request.success.is_empty() && request.failure.is_empty());
    let authorize = || call.auth.check_etcd(&call.app, &transaction).or_status();
    let read = kv::read(&call.app, &call.caller(), &transaction, is_local).await;
    let (done, revision) = authorize().and(read.or_status())?;
    Ok(txn_response(call.header(revision), &done))
}

pub async fn compact(call: EtcdCall, request: RevisionRequest) -> GrpcResult<HeaderResponse> {
    call.audit_detail(|| format!("revision={}", request.revision));
    let floor = u64::try_from(request.revision).map_err(|_| Status::out_of_range(errors::COMPACTED))?;
    let revision = kv::compact(&call.app, call.caller(), Revision(floor)).await.or_status()?;
    Ok(HeaderResponse { header: call.header(revision) })
}

/// `/v3/coracle/leap`, a Coracle extension. Raises the revision when keys are imported from an etcd cluster whose
/// revisions clients still hold.
pub async fn bump_revision(call: EtcdCall, request: LeapRequest) -> GrpcResult<HeaderResponse> {
    call.audit_detail(|| format!("revision={} dry_run={}", request.revision, request.dry_run));
    let to = Revision(request.revision.try_into().unwrap_or_default());
    let revision = if request.dry_run {
        kv::check_revision_bump(&call.app, &call.caller(), to).await
    } else {
        kv::bump_revision(&call.app, call.caller(), to).await
    };
    // Clients would retry `ResourceExhausted` forever.
    let revision = revision.map_err(|error| match error.code {
        ErrorCode::TooLarge => Status::out_of_range(error.into_details().detail),
        _ => errors::status(&error),
    });
    Ok(HeaderResponse { header: call.header(revision?) })
}

/// Lets `Bytes` share the name of a key without copying it.
struct SharedKeyName(Key);

impl AsRef<[u8]> for SharedKeyName {
    fn as_ref(&self) -> &[u8] {
        self.0.name()
    }
}

pub fn key_value(key: &Key, record: &Record) -> KeyValue {
    KeyValue {
        key: if key.name().len() > COPIED_BYTES {
            Bytes::from_owner(SharedKeyName(key.clone()))
        } else {
            Bytes::copy_from_slice(key.name())
        },
        create_revision: record.create_revision.0.cast_signed(),
        mod_revision: record.mod_revision.0.cast_signed(),
        version: record.version.cast_signed(),
        value: if record.value.len() > COPIED_BYTES {
            Bytes::from_owner(record.value.clone())
        } else {
            Bytes::copy_from_slice(&record.value)
        },
        lease: record.session().map_or(0, |id| id.0.cast_signed()),
    }
}

fn key_values(items: &[(Key, Record)]) -> Vec<KeyValue> {
    items.iter().map(|(key, record)| key_value(key, record)).collect()
}

fn range_response(header: Option<Header>, found: &RangeResult) -> RangeResponse {
    RangeResponse {
        header,
        kvs: key_values(&found.items),
        more: found.more,
        count: found.count.cast_signed(),
    }
}

/// Builds a transaction's response. The header of each operation contains only its revision.
fn txn_response(header: Option<Header>, done: &EtcdTxnResult) -> TxnResponse {
    let step = |(revision, stepped): &(Revision, EtcdOpResult)| {
        op_response(Some(Header { revision: revision.0.cast_signed(), ..Header::default() }), stepped)
    };
    TxnResponse { header, succeeded: done.succeeded, responses: done.results.iter().map(step).collect() }
}

fn op_response(header: Option<Header>, stepped: &EtcdOpResult) -> ResponseOp {
    let mut response = ResponseOp::default();
    match stepped {
        EtcdOpResult::Range(found) => response.range = Some(range_response(header, found)),
        EtcdOpResult::Put(previous) => {
            let prev_kv = previous.as_ref().map(|(key, record)| key_value(key, record));
            response.put = Some(PutResponse { header, prev_kv });
        }
        EtcdOpResult::Delete(count, previous) => {
            let deleted = count.cast_signed();
            let prev_kvs = key_values(previous);
            response.delete = Some(DeleteRangeResponse { header, deleted, prev_kvs });
        }
        EtcdOpResult::Nested(done) => response.txn = Some(txn_response(Some(Header::default()), done)),
    }
    response
}
