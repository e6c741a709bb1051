//! Evaluates a read-only transaction at one revision, in batches, within its deadline and the size limit of its
//! response.

use std::sync::Arc;

use coracle_store::etcd::{
    EtcdCompare, EtcdKeyRange, EtcdOp, EtcdOpResult, EtcdTxn, EtcdTxnResult, RangeCollector, RangeQuery,
    RangeResult, ResponseBudget, TXN_RESPONSE_BYTES,
};
use coracle_store::{Key, Record, Rejection, Revision};
use tokio::time::Instant;

use super::{BATCH_SIZE, check_deadline, scan};
use crate::error::rejection::rejection_to_error;
use crate::{ApiError, App};

/// The fixed cost of one scan, expressed as a number of keys.
const SCAN_COST: usize = 8;

struct ReadOnlyTxn<'a> {
    app: &'a App,
    /// The newest revision when the transaction started.
    now: Revision,
    deadline: Instant,
    response_budget: ResponseBudget,
    /// Keys scanned since the task last yielded.
    work: usize,
    /// `now` has been compacted since.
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
        // The limit fits the result of any single range. Many such results could exhaust the node's memory.
        let room = ResponseBudget::new(
            usize::try_from(held).unwrap_or(usize::MAX).saturating_add(TXN_RESPONSE_BYTES),
        );
        let mut reading =
            ReadOnlyTxn { app, now, deadline, response_budget: room, work: 0, is_compacted: false };
        match reading.transaction(transaction).await {
            Err(_) if reading.is_compacted => check_deadline(deadline)?,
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
                EtcdOp::Put(_) | EtcdOp::Delete(..) => {
                    return Err(rejection_to_error(&Rejection::Malformed, self.now));
                }
            };
            steps.push((self.now, stepped));
        }
        Ok(EtcdTxnResult { succeeded, results: steps })
    }

    async fn holds(&mut self, compare: &EtcdCompare) -> Result<bool, ApiError> {
        let mut of_all = None;
        let check_record = |_: &Key, record: &Arc<Record>| {
            of_all = Some(of_all.unwrap_or(true) && compare.matches(Some(record)));
        };
        self.scan(&compare.keys, None, check_record).await?;
        Ok(of_all.unwrap_or_else(|| compare.matches(None)))
    }

    async fn range(&mut self, query: &RangeQuery) -> Result<RangeResult, ApiError> {
        if query.at > Some(self.now) {
            return Err(rejection_to_error(&Rejection::FutureRevision(self.now), self.now));
        }
        let mut gathering = RangeCollector::new(query);
        self.scan(&query.keys, query.at, |key, record| gathering.push(key, record)).await?;
        self.response_budget
            .charge_range(gathering.finish())
            .map_err(|rejection| rejection_to_error(&rejection, self.now))
    }

    async fn scan(
        &mut self,
        keys: &EtcdKeyRange,
        at: Option<Revision>,
        mut take: impl FnMut(&Key, &Arc<Record>),
    ) -> Result<(), ApiError> {
        if self.work >= BATCH_SIZE {
            self.work = 0;
            tokio::task::yield_now().await;
            check_deadline(self.deadline)?;
        }
        self.work += SCAN_COST;
        let scanned = scan(self.app, keys, at.or(Some(self.now)), |key, record| {
            self.work += 1;
            take(key, record);
        });
        scanned.await.map(drop).inspect_err(|_| self.is_compacted = at.is_none())
    }
}
