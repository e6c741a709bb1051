//! Converts KV requests to the store's types, with the validation that etcd performs before it reads any key.

use std::collections::BTreeSet;

use coracle_store::command::Comparison;
use coracle_store::etcd::{
    self, EtcdCompareTarget, EtcdKeyRange, EtcdOp, EtcdPut, EtcdTxn, RangeQuery, SortField,
};
use coracle_store::{Key, ResourceType, Revision, SessionId};

use crate::call::{EtcdCall, GrpcResult};
use crate::errors::invalid;
use crate::wire::kv::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

pub fn check_write_size(call: &EtcdCall, request: &impl prost::Message) -> GrpcResult<()> {
    if request.encoded_len() > call.limits().write_bytes {
        Err(invalid("request is too large"))
    } else {
        Ok(())
    }
}

pub fn key(name: &[u8]) -> GrpcResult<Key> {
    if name.is_empty() { Err(invalid("key is not provided")) } else { Ok(Key::new(ResourceType::KV, name)) }
}

/// Parses a key range. An empty `end` selects one key, and a single zero byte extends the range to the last key.
pub fn keys(name: &[u8], end: &[u8]) -> GrpcResult<EtcdKeyRange> {
    Ok(match end {
        [] => EtcdKeyRange::One(key(name)?),
        [0] => EtcdKeyRange::Range(key(name)?, None),
        end => EtcdKeyRange::Range(key(name)?, Some(Key::new(ResourceType::KV, end))),
    })
}

pub fn lease(id: i64) -> Option<SessionId> {
    (id != 0).then(|| SessionId(id.cast_unsigned()))
}

/// Maps the number of a protobuf enum to the item at that index.
fn enum_value<T: Copy, const N: usize>(number: i32, all: [T; N]) -> Option<T> {
    all.get(usize::try_from(number).ok()?).copied()
}

pub fn query(request: &RangeRequest) -> GrpcResult<RangeQuery> {
    let keys = keys(&request.key, &request.range_end)?;
    let sort = enum_value(
        request.sort_target,
        [SortField::Key, SortField::Version, SortField::Created, SortField::Modified, SortField::Value],
    );
    let order = sort.zip(enum_value(request.sort_order, [false, false, true]));
    let (sort, descending) = order.ok_or_else(|| invalid("invalid sort option"))?;

    let positive = |number: i64| u64::try_from(number).ok().filter(|number| *number > 0);
    let bounds =
        |least, most| (least != 0 || most != 0).then_some((least, if most == 0 { i64::MAX } else { most }));
    Ok(RangeQuery {
        keys,
        at: positive(request.revision).map(Revision),
        limit: if request.count_only { Some(0) } else { positive(request.limit) },
        sort,
        descending,
        without_values: request.keys_only,
        created: bounds(request.min_create_revision, request.max_create_revision),
        modified: bounds(request.min_mod_revision, request.max_mod_revision),
        resolved_bytes: None,
    })
}

pub fn put(request: &PutRequest) -> GrpcResult<EtcdOp> {
    let key = key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(invalid("value is provided"));
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(invalid("lease is provided"));
    }
    Ok(EtcdOp::Put(EtcdPut {
        key,
        value: (!request.ignore_value).then(|| request.value[..].into()),
        lease: lease(request.lease),
        keeps_lease: request.ignore_lease,
        return_previous: request.prev_kv,
    }))
}

pub fn delete(request: &DeleteRangeRequest) -> GrpcResult<EtcdOp> {
    Ok(EtcdOp::Delete { keys: keys(&request.key, &request.range_end)?, returns_previous: request.prev_kv })
}

pub fn transaction(request: &TxnRequest, operations: usize) -> GrpcResult<EtcdTxn> {
    let transaction = nested(request, operations)?;
    WriteSet::of(&transaction.then)?;
    WriteSet::of(&transaction.otherwise)?;
    Ok(transaction)
}

/// Each list may have `most` items. Lists of nested transactions may have `most` minus the length of the longest list.
fn nested(request: &TxnRequest, most: usize) -> GrpcResult<EtcdTxn> {
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = most.checked_sub(longest).ok_or_else(|| invalid("too many operations in txn request"))?;

    let step = |operation: &RequestOp| match operation {
        RequestOp { range: Some(range), put: None, delete: None, txn: None } => {
            query(range).map(EtcdOp::Range)
        }
        RequestOp { range: None, put: Some(asked), delete: None, txn: None } => put(asked),
        RequestOp { range: None, put: None, delete: Some(asked), txn: None } => delete(asked),
        RequestOp { range: None, put: None, delete: None, txn: Some(txn) } => {
            nested(txn, left).map(EtcdOp::Nested)
        }
        RequestOp { range: None, put: None, delete: None, txn: None } => Err(invalid("key not found")),
        _ => Err(invalid("a txn operation contains more than one request")),
    };

    Ok(EtcdTxn {
        compares: request.compare.iter().map(compare).collect::<GrpcResult<_>>()?,
        then: request.success.iter().map(step).collect::<GrpcResult<_>>()?,
        otherwise: request.failure.iter().map(step).collect::<GrpcResult<_>>()?,
    })
}

fn compare(compare: &Compare) -> GrpcResult<etcd::EtcdCompare> {
    let keys = keys(&compare.key, &compare.range_end)?;
    let is = enum_value(
        compare.result,
        [Comparison::Equal, Comparison::Greater, Comparison::Less, Comparison::NotEqual],
    );
    let than = match compare.target {
        0 => Some(EtcdCompareTarget::Version(compare.version)),
        1 => Some(EtcdCompareTarget::Created(compare.create_revision)),
        2 => Some(EtcdCompareTarget::Modified(compare.mod_revision)),
        3 => Some(EtcdCompareTarget::Value(compare.value[..].into())),
        4 => Some(EtcdCompareTarget::Lease(compare.lease)),
        _ => None,
    };
    let (is, than) = is.zip(than).ok_or_else(|| invalid("unknown result or target of a compare"))?;
    Ok(etcd::EtcdCompare { keys, comparison: is, target: than })
}

/// The keys that a list of steps may put or delete.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a Key>,
    deletes: Vec<&'a EtcdKeyRange>,
}

impl<'a> WriteSet<'a> {
    /// Rejects a key that is put twice, or put and deleted, by steps that can both be executed.
    ///
    /// This copies two gaps in etcd's check, which applications rely on: a delete to the end of the keyspace is
    /// ignored, and the deletes of a nested transaction are not checked against the puts of earlier nested
    /// transactions.
    fn of(steps: &'a [EtcdOp]) -> GrpcResult<Self> {
        let mut all = Self::default();
        all.deletes.extend(
            steps
                .iter()
                .filter_map(|step| if let EtcdOp::Delete { keys, .. } = step { Some(keys) } else { None }),
        );

        for step in steps {
            if let EtcdOp::Nested(nested) = step {
                let then = Self::of(&nested.then)?;
                let otherwise = Self::of(&nested.otherwise)?;
                all.put(&then.puts | &otherwise.puts)?;
                all.deletes.extend(then.deletes.into_iter().chain(otherwise.deletes));
            }
        }

        let mut own = BTreeSet::new();
        let mut puts =
            steps.iter().filter_map(|step| if let EtcdOp::Put(put) = step { Some(&put.key) } else { None });
        if !puts.all(|key| own.insert(key)) {
            return Err(duplicate_key());
        }
        all.put(own)?;
        Ok(all)
    }

    fn put(&mut self, keys: BTreeSet<&'a Key>) -> GrpcResult<()> {
        let deletes_one = |deleted: &&EtcdKeyRange| match deleted {
            EtcdKeyRange::One(key) => keys.contains(key),
            EtcdKeyRange::Range(start, end) => {
                keys.range::<&Key, _>(start..).next().is_some_and(|key| Some(*key) < end.as_ref())
            }
        };
        if self.deletes.iter().any(deletes_one) || !keys.is_disjoint(&self.puts) {
            return Err(duplicate_key());
        }
        self.puts.extend(keys);
        Ok(())
    }
}

fn duplicate_key() -> tonic::Status {
    invalid("duplicate key given in txn request")
}
