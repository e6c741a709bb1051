//! Evaluates a read-only transaction at one revision, in batches, within its deadline and the size limit of its
//! response.

use coracle_api::ErrorCode;
use coracle_store::etcd::{
    EtcdCompare, EtcdOp, EtcdOpResult, EtcdTxn, EtcdTxnResult, RangeQuery, RangeResult, ResponseBudget,
    TXN_RESPONSE_BYTES,
};
use coracle_store::{Rejection, Revision};
use tokio::time::Instant;

use super::check_deadline;
use super::query::{Sent, run_query};
use super::scan::{BATCH_SIZE, scan};
use crate::error::rejection::rejection_to_error;
use crate::{ApiError, App};

/// The fixed cost of one scan, expressed as a number of keys.
const SCAN_COST: usize = 8;

struct ReadOnlyTxn<'a> {
    app: &'a App,
    /// The newest revision when the transaction started.
    now: Revision,
    deadline: Instant,
    /// The size of the state when the transaction started.
    held: usize,
    /// Set by the first range.
    response_budget: Option<ResponseBudget>,
    /// Keys scanned since the task last yielded.
    work: usize,
    /// `now` can no longer be read.
    is_compacted: bool,
}

pub async fn read(
    app: &App,
    transaction: &EtcdTxn,
    deadline: Instant,
) -> Result<(EtcdTxnResult, Revision), ApiError> {
    loop {
        let (now, held) =
            app.node.read(|store| (store.revision(), store.live_bytes() + store.history().bytes as u64));
        let held = usize::try_from(held).unwrap_or(usize::MAX);
        let mut reading =
            ReadOnlyTxn { app, now, deadline, held, response_budget: None, work: 0, is_compacted: false };
        match reading.transaction(transaction).await {
            Err(error) if reading.is_compacted && error.code != ErrorCode::Overloaded => {
                check_deadline(deadline)?;
            }
            read => return Ok((read?, now)),
        }
    }
}

impl ReadOnlyTxn<'_> {
    async fn transaction(&mut self, transaction: &EtcdTxn) -> Result<EtcdTxnResult, ApiError> {
        let mut succeeded = true;
        for compare in &transaction.compares {
            succeeded = succeeded && self.holds(compare).await?;
        }
        let mut steps = Vec::new();
        for step in if succeeded { &transaction.then } else { &transaction.otherwise } {
            let stepped = match step {
                EtcdOp::Range(query) => EtcdOpResult::Range(self.range(query).await?),
                EtcdOp::Nested(nested) => EtcdOpResult::Nested(Box::pin(self.transaction(nested)).await?),
                EtcdOp::Put(_) | EtcdOp::Delete { .. } => {
                    return Err(rejection_to_error(&Rejection::Malformed, self.now));
                }
            };
            steps.push((self.now, stepped));
        }
        Ok(EtcdTxnResult { succeeded, results: steps })
    }

    async fn holds(&mut self, compare: &EtcdCompare) -> Result<bool, ApiError> {
        self.begin_scan().await?;
        let mut of_all = None;
        let scanned = scan(self.app, &compare.keys, Some(self.now), |_, record| {
            self.work += 1;
            of_all = Some(of_all.unwrap_or(true) && compare.matches(Some(record)));
        });
        scanned.await.inspect_err(|_| self.is_compacted = true)?;
        Ok(of_all.unwrap_or_else(|| compare.matches(None)))
    }

    async fn range(&mut self, query: &RangeQuery) -> Result<RangeResult, ApiError> {
        if query.at > Some(self.now) {
            return Err(rejection_to_error(&Rejection::FutureRevision(self.now), self.now));
        }
        self.begin_scan().await?;
        let found = run_query(self.app, query, query.at.or(Some(self.now)), Sent::Whole).await;
        let (found, _) = found.inspect_err(|_| self.is_compacted = query.at.is_none())?;
        self.work += usize::try_from(found.count).unwrap_or(BATCH_SIZE);
        // The limit fits any single range, even of an archived revision that was larger than the state is now. Many
        // such results could exhaust the node's memory.
        let limit = || self.held.max(found.response_bytes()).saturating_add(TXN_RESPONSE_BYTES);
        self.response_budget
            .get_or_insert_with(|| ResponseBudget::new(limit()))
            .charge_range(found)
            .map_err(|rejection| rejection_to_error(&rejection, self.now))
    }

    /// Yields and checks the deadline if enough work has been done since the last time.
    async fn begin_scan(&mut self) -> Result<(), ApiError> {
        if self.work >= BATCH_SIZE {
            self.work = 0;
            tokio::task::yield_now().await;
            check_deadline(self.deadline)?;
        }
        self.work += SCAN_COST;
        Ok(())
    }
}
