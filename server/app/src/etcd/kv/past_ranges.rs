//! Runs a transaction that writes and also reads ranges at past revisions.
//!
//! The state machine cannot read the archive. The past is immutable, so this node reads those ranges before it proposes
//! the transaction, in all branches, and sends only the size of each result. The state machine still authorizes the
//! ranges, chooses the branches, and rejects the transaction if a chosen range is compacted or makes the response too
//! large. The results are then put into its reply.
//!
//! A range at a revision that this node has not applied stays with the state machine. If that revision is archived by
//! the time the entry is applied, the entry is rejected without effect, and this node reads the range and tries again.

use coracle_api::ErrorCode;
use coracle_store::Revision;
use coracle_store::etcd::{
    EtcdOp, EtcdOpResult, EtcdTxn, EtcdTxnResult, RangeQuery, RangeResult, TXN_RESPONSE_BYTES,
};
use tokio::time::Instant;

use super::{check_deadline, propose_transaction, range_local};
use crate::{ApiError, App, Caller};

/// What this node has read for one step of a transaction.
enum Resolved {
    Nothing,
    Range(RangeResult),
    /// The steps of `then` and of `otherwise`.
    Nested([Vec<Resolved>; 2]),
}

pub async fn transact(
    app: &App,
    caller: Caller,
    transaction: &EtcdTxn,
) -> Result<(EtcdTxnResult, Revision), ApiError> {
    loop {
        let mut proposed = transaction.clone();
        let mut branches = [Vec::new(), Vec::new()];
        for (steps, resolved) in [&mut proposed.then, &mut proposed.otherwise].into_iter().zip(&mut branches)
        {
            let mut resolver = Resolver { app, deadline: caller.deadline, budget: TXN_RESPONSE_BYTES };
            *resolved = resolver.resolve(steps).await?;
        }

        match propose_transaction(app, caller.clone(), proposed.clone()).await {
            Ok((mut done, revision)) => {
                fill(&mut done, branches);
                return Ok((done, revision));
            }
            Err(error) if error.code == ErrorCode::Compacted => {
                app.read_barrier(caller.deadline).await?;
                if !proposed.any_op(&|step| matches!(step, EtcdOp::Range(query) if can_resolve(app, query))) {
                    return Err(error);
                }
                check_deadline(caller.deadline)?;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Whether the query is at a past revision that this node retains, and has not been read yet.
fn can_resolve(app: &App, query: &RangeQuery) -> bool {
    query
        .at
        .filter(|_| query.resolved_bytes.is_none())
        .is_some_and(|at| app.node.read(|store| store.check_etcd_revision(at).is_ok()))
}

/// Reads the past ranges of one branch of the outermost transaction.
struct Resolver<'a> {
    app: &'a App,
    deadline: Instant,
    /// The bytes that may still be kept. Both branches of a nested transaction use it, which bounds the memory.
    budget: usize,
}

impl Resolver<'_> {
    async fn resolve(&mut self, steps: &mut [EtcdOp]) -> Result<Vec<Resolved>, ApiError> {
        let mut resolved = Vec::with_capacity(steps.len());
        for step in steps {
            resolved.push(match step {
                EtcdOp::Range(query) if can_resolve(self.app, query) => self.range(query).await?,
                EtcdOp::Nested(nested) => Resolved::Nested([
                    Box::pin(self.resolve(&mut nested.then)).await?,
                    Box::pin(self.resolve(&mut nested.otherwise)).await?,
                ]),
                _ => Resolved::Nothing,
            });
        }
        Ok(resolved)
    }

    async fn range(&mut self, query: &mut RangeQuery) -> Result<Resolved, ApiError> {
        tokio::task::yield_now().await;
        check_deadline(self.deadline)?;
        let found = match range_local(self.app, query).await {
            // The state machine reports this, if it chooses the branch.
            Err(error) if error.code == ErrorCode::Compacted => return Ok(Resolved::Nothing),
            found => found?.0,
        };
        let bytes = found.response_bytes();
        let Some(left) = self.budget.checked_sub(bytes) else {
            query.resolved_bytes = Some(u64::MAX);
            return Ok(Resolved::Nothing);
        };
        self.budget = left;
        query.resolved_bytes = Some(bytes as u64);
        Ok(Resolved::Range(found))
    }
}

/// Replaces the state machine's empty results in the chosen branches.
fn fill(done: &mut EtcdTxnResult, [then, otherwise]: [Vec<Resolved>; 2]) {
    let chosen = if done.succeeded { then } else { otherwise };
    for ((_, result), resolved) in done.results.iter_mut().zip(chosen) {
        match (result, resolved) {
            (result, Resolved::Range(found)) => *result = EtcdOpResult::Range(found),
            (EtcdOpResult::Nested(nested), Resolved::Nested(branches)) => fill(nested, branches),
            _ => {}
        }
    }
}
