//! Submits a transaction that writes, and audits the key ranges that it deletes.

use coracle_app::auth::audit::{Audit, PendingAudit, deleted_ranges};
use coracle_app::etcd::kv;
use coracle_store::etcd::{EtcdKeyRange, EtcdOp, EtcdOpResult, EtcdTxn, EtcdTxnResult};
use coracle_store::{Key, Revision};

use crate::call::{EtcdCall, GrpcResult, OrStatus};

pub async fn transact(call: &EtcdCall, transaction: EtcdTxn) -> GrpcResult<(EtcdTxnResult, Revision)> {
    let ranges =
        if Audit::InFile.applies(&call.app) { range_deletes(&transaction, None) } else { Vec::new() };
    let audit = (!ranges.is_empty())
        .then(|| (PendingAudit::start(&call.client, deleted_ranges(ranges)), transaction.clone()));
    let done = kv::transact(&call.app, call.caller(), transaction, false).await;
    if let Some((mut audit, transaction)) = audit {
        if let Ok((result, _)) = &done {
            audit.detail = deleted_ranges(range_deletes(&transaction, Some(result)));
        }
        audit.finish(done.as_ref().map(|(_, revision)| *revision).map_err(|error| error.code));
    }
    done.or_status()
}

/// Returns the ranges that were deleted or, without a result, those of all branches.
fn range_deletes<'a>(
    transaction: &'a EtcdTxn,
    result: Option<&EtcdTxnResult>,
) -> Vec<(&'a Key, Option<&'a Key>)> {
    let then = transaction.then.iter().filter(|_| result.is_none_or(|it| it.succeeded));
    let otherwise = transaction.otherwise.iter().filter(|_| result.is_none_or(|it| !it.succeeded));
    let mut ranges = Vec::new();
    for (index, operation) in then.chain(otherwise).enumerate() {
        match (operation, result.and_then(|it| it.results.get(index))) {
            (EtcdOp::Delete { keys: EtcdKeyRange::Range(start, end), .. }, _) => {
                ranges.push((start, end.as_ref()));
            }
            (EtcdOp::Nested(nested), Some((_, EtcdOpResult::Nested(result)))) => {
                ranges.extend(range_deletes(nested, Some(result)));
            }
            (EtcdOp::Nested(nested), _) => ranges.extend(range_deletes(nested, None)),
            _ => {}
        }
    }
    ranges
}
