//! etcd's KV service.

mod asked;

use bytes::Bytes;
use coracle_api::Code;
use coracle_app::etcd::kv;
use coracle_store::access::{Names, Verb};
use coracle_store::etcd::{Found, Keys, Step, Stepped, Transacted, Transaction};
use coracle_store::{Key, Record, Revision};
use futures::{Stream, stream};
use tonic::Status;

use crate::call::{Answer, Call, Said};
use crate::errors;
use crate::wire::kv::{
    DeleteRangeRequest, DeleteRangeResponse, KeyValue, LeapRequest, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RangeStreamResponse, ResponseOp, RevisionRequest, TxnRequest, TxnResponse,
};
use crate::wire::{Bare, Header};

pub use asked::{key, keys, lease, writable};

/// A message of a streamed range ends with the key-value pair that takes it to this many bytes.
const CHUNK_BYTES: usize = 1024 * 1024;
/// A message shares a longer key or value with the state instead of copying it.
const COPIED_BYTES: usize = 128;

pub async fn range(call: Call, request: RangeRequest) -> Answer<RangeResponse> {
    let query = asked::query(&request)?;
    call.demand(|| Verb::Read.on(query.keys.names())).await.said()?;
    let (found, revision) =
        kv::range(&call.app, &call.caller(), &query, request.serializable).await.said()?;
    Ok(ranged(call.header(revision), &found))
}

/// `KV.RangeStream`. Reads the whole range at once, which is cheap because values are shared, and copies them one
/// message at a time.
pub async fn range_stream(
    call: Call,
    request: RangeRequest,
) -> Answer<impl Stream<Item = Answer<RangeStreamResponse>>> {
    let (query, place) = (asked::query(&request)?, call.app.open_stream().said()?);
    call.demand(|| Verb::Read.on(query.keys.names())).await.said()?;
    let (found, revision) =
        kv::range(&call.app, &call.caller(), &query, request.serializable).await.said()?;
    let Found { items, more, count } = found;
    let mut last = Some(ranged(call.header(revision), &Found { items: Vec::new(), more, count }));
    let mut items = items.into_iter().peekable();
    Ok(stream::iter(std::iter::from_fn(move || {
        let (_held, mut kvs, mut bytes) = (&place, Vec::new(), 0);
        while let Some((key, record)) = items.next_if(|_| bytes < CHUNK_BYTES) {
            bytes += key.as_bytes().len() + record.value.len() + size_of::<KeyValue>();
            kvs.push(key_value(&key, &record));
        }
        let rest = if items.peek().is_some() { RangeResponse::default() } else { last.take()? };
        Some(Ok(RangeStreamResponse { range_response: Some(RangeResponse { kvs, ..rest }) }))
    })))
}

pub async fn put(call: Call, request: PutRequest) -> Answer<PutResponse> {
    let step = asked::put(&request)?;
    writable(&request)?;
    one(&call, step).await?.put.ok_or_else(odd)
}

pub async fn delete(call: Call, request: DeleteRangeRequest) -> Answer<DeleteRangeResponse> {
    let step = asked::delete(&request)?;
    writable(&request)?;
    one(&call, step).await?.delete.ok_or_else(odd)
}

/// Deletes one key and returns the response header.
pub async fn delete_key(call: &Call, key: Key) -> Answer<Option<Header>> {
    Ok(one(call, Step::Delete(Keys::One(key), false)).await?.delete.ok_or_else(odd)?.header)
}

async fn one(call: &Call, step: Step) -> Answer<ResponseOp> {
    let transaction = Transaction::of(step);
    if transaction.drains() {
        allowed(call, &transaction).await?;
    }
    may_keep(call, &transaction).await?;
    let (done, revision) = kv::transact(&call.app, call.caller(), transaction, false).await.said()?;
    done.steps.first().map(|(_, stepped)| response(call.header(revision), stepped)).ok_or_else(odd)
}

/// Denies a transaction that the state machine would deny, and counts the denial against the caller's rate limit.
/// A denial is confirmed against the current policy, so it is never stale.
async fn allowed(call: &Call, transaction: &Transaction) -> Answer<()> {
    if call.pass.skips_checks() || call.pass.check_etcd(&call.app, transaction).is_ok() {
        return Ok(());
    }
    call.pass.count_request(&call.app, || false).said()?;
    Box::pin(call.pass.confirm(&call.app)).await.said()?;
    call.pass.check_etcd(&call.app, transaction).said()
}

/// Requires read permission for each put with `ignore_value` or `ignore_lease`, which reveals whether its key exists.
async fn may_keep(call: &Call, transaction: &Transaction) -> Answer<()> {
    for step in transaction.then.iter().chain(&transaction.otherwise) {
        match step {
            Step::Put(put) if put.value.is_none() || put.keeps_lease => {
                call.demand(|| Verb::Read.on(Names::One(put.key.clone()))).await.said()?;
            }
            Step::Nested(nested) => Box::pin(may_keep(call, nested)).await?,
            _ => {}
        }
    }
    Ok(())
}

fn odd() -> Status {
    Status::internal("coracle: the state machine returned an unexpected reply")
}

pub async fn txn(call: Call, request: TxnRequest) -> Answer<TxnResponse> {
    let transaction = asked::transaction(&request)?;
    let has = |is: fn(&Step) -> bool| transaction.has(&is);
    let writes = has(|step| !matches!(step, Step::Range(_)));
    let only_frees = || {
        let is_cheap = transaction.compares.iter().all(|it| matches!(it.keys, Keys::One(_)));
        writes
            && is_cheap
            && transaction.then.iter().chain(&transaction.otherwise).all(|it| matches!(it, Step::Delete(..)))
    };
    call.pass.count_request(&call.app, only_frees).said()?;
    allowed(&call, &transaction).await?;
    if writes {
        writable(&request)?;
        may_keep(&call, &transaction).await?;
        let (done, revision) = kv::transact(&call.app, call.caller(), transaction, false).await.said()?;
        return Ok(transacted(call.header(revision), &done));
    }
    let mut operations = request.success.iter().chain(&request.failure);
    let is_local =
        operations.all(|operation| operation.range.as_ref().is_some_and(|range| range.serializable));
    // A transaction with only comparisons is not serializable, because no operation has asked for that.
    let is_local = is_local && !(request.success.is_empty() && request.failure.is_empty());
    let judged = || call.pass.check_etcd(&call.app, &transaction).said();
    let read = kv::read(&call.app, &call.caller(), &transaction, is_local).await;
    let (done, revision) = judged().and(read.said())?;
    Ok(transacted(call.header(revision), &done))
}

pub async fn compact(call: Call, request: RevisionRequest) -> Answer<Bare> {
    call.note(|| format!("revision={}", request.revision));
    let floor = u64::try_from(request.revision).map_err(|_| Status::out_of_range(errors::COMPACTED))?;
    let revision = kv::compact(&call.app, call.caller(), Revision(floor)).await.said()?;
    Ok(Bare { header: call.header(revision) })
}

/// `/v3/coracle/leap`, a Coracle extension. Raises the revision when keys are imported from an etcd cluster whose
/// revisions clients still hold.
pub async fn leap(call: Call, request: LeapRequest) -> Answer<Bare> {
    call.note(|| format!("revision={} dry_run={}", request.revision, request.dry_run));
    let to = Revision(request.revision.try_into().unwrap_or_default());
    let revision = if request.dry_run {
        kv::try_leap(&call.app, &call.caller(), to).await
    } else {
        kv::leap(&call.app, call.caller(), to).await
    };
    // Clients would retry `ResourceExhausted` forever.
    let revision = revision.map_err(|fault| match fault.code {
        Code::TooLarge => Status::out_of_range(fault.into_reason().detail),
        _ => errors::status(&fault),
    });
    Ok(Bare { header: call.header(revision?) })
}

/// Lets `Bytes` share the name of a key without copying it.
struct Name(Key);

impl AsRef<[u8]> for Name {
    fn as_ref(&self) -> &[u8] {
        self.0.name()
    }
}

pub fn key_value(key: &Key, record: &Record) -> KeyValue {
    KeyValue {
        key: if key.name().len() > COPIED_BYTES {
            Bytes::from_owner(Name(key.clone()))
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
        lease: record.session.map_or(0, |id| id.0.cast_signed()),
    }
}

fn key_values(items: &[(Key, Record)]) -> Vec<KeyValue> {
    items.iter().map(|(key, record)| key_value(key, record)).collect()
}

fn ranged(header: Option<Header>, found: &Found) -> RangeResponse {
    RangeResponse {
        header,
        kvs: key_values(&found.items),
        more: found.more,
        count: found.count.cast_signed(),
    }
}

/// Builds a transaction's response. The header of each operation contains only its revision.
fn transacted(header: Option<Header>, done: &Transacted) -> TxnResponse {
    let step = |(revision, stepped): &(Revision, Stepped)| {
        response(Some(Header { revision: revision.0.cast_signed(), ..Header::default() }), stepped)
    };
    TxnResponse { header, succeeded: done.succeeded, responses: done.steps.iter().map(step).collect() }
}

fn response(header: Option<Header>, stepped: &Stepped) -> ResponseOp {
    let mut response = ResponseOp::default();
    match stepped {
        Stepped::Range(found) => response.range = Some(ranged(header, found)),
        Stepped::Put(previous) => {
            let prev_kv = previous.as_ref().map(|(key, record)| key_value(key, record));
            response.put = Some(PutResponse { header, prev_kv });
        }
        Stepped::Delete(count, previous) => {
            let (deleted, prev_kvs) = (count.cast_signed(), key_values(previous));
            response.delete = Some(DeleteRangeResponse { header, deleted, prev_kvs });
        }
        Stepped::Nested(done) => response.txn = Some(transacted(Some(Header::default()), done)),
    }
    response
}
