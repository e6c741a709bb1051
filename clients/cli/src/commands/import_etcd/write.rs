//! Writes the keys and leases of an import. Each write is conditional on the key's revision in the plan, so it never
//! overwrites a concurrent change and is never applied twice.
//!
//! Leases are granted last, each immediately before its keys are written, because a TTL starts at the grant.

use std::sync::{Mutex, PoisonError};

use coracle_etcd_file::KeyEntry;
use futures::{StreamExt, TryStreamExt, stream};

use super::gateway::GatewayClient;
use super::plan::{ImportPlan, PlannedLease, PlannedPut, REQUEST_BYTES};
use super::wire::base64;
use crate::support::bytes_arg::readable;
use crate::support::exit::{CONDITION_FAILED, Failure};
use crate::support::progress::ItemProgress;

/// The maximum number of keys in one transaction.
const MAX_KEYS_PER_TXN: usize = 128;
/// The number of concurrent transactions for keys without a lease.
const TXN_CONCURRENCY: usize = 4;
/// The number of leases that are written concurrently. Their transactions are usually small.
const LEASE_CONCURRENCY: usize = 32;

#[derive(Default, Clone, Copy)]
pub struct EtcdImportTotals {
    pub keys: usize,
    pub bytes: u64,
}

/// A key to write, and its expected `mod_revision` in the destination (0 if it does not exist).
type GuardedPut<'a> = (&'a PlannedPut, i64);

struct ImportWriter<'a> {
    destination: &'a GatewayClient,
    done: Mutex<(ItemProgress, EtcdImportTotals)>,
}

/// Counts what [`write_plan`] would write.
pub fn planned_totals(plan: &ImportPlan) -> EtcdImportTotals {
    let all = plan.leased.values().flat_map(|leased| &leased.puts).chain(&plan.unleased);
    let add = |sum: EtcdImportTotals, (put, _): GuardedPut<'_>| EtcdImportTotals {
        keys: sum.keys + 1,
        bytes: sum.bytes + put.bytes() as u64,
    };
    all.filter_map(|put| guarded(put, None)).fold(EtcdImportTotals::default(), add)
}

pub async fn write_plan(here: &GatewayClient, plan: &ImportPlan) -> Result<EtcdImportTotals, Failure> {
    let progress = ItemProgress::new("importing", planned_totals(plan).keys as u64);
    let writer =
        ImportWriter { destination: here, done: Mutex::new((progress, EtcdImportTotals::default())) };
    let both = async {
        let lasting = stream::iter(batches(&plan.unleased, None)).map(Ok);
        lasting.try_for_each_concurrent(TXN_CONCURRENCY, |batch| writer.batch(batch)).await?;
        let leased = stream::iter(&plan.leased).map(Ok);
        leased.try_for_each_concurrent(LEASE_CONCURRENCY, |(id, leased)| writer.lease(*id, leased)).await
    };
    let ended = both.await;
    let (progress, written) = writer.done.into_inner().unwrap_or_else(PoisonError::into_inner);
    progress.finish();
    ended.inspect_err(|_| {
        report!("coracle: the import is incomplete; run the same command again to resume it");
    })?;
    Ok(written)
}

impl ImportWriter<'_> {
    async fn lease(&self, id: i64, leased: &PlannedLease) -> Result<(), Failure> {
        let is_new = self.destination.grant(id, leased.ttl).await?;
        for (number, batch) in batches(&leased.puts, is_new.then_some(id)).into_iter().enumerate() {
            if number > 0 {
                self.destination.renew(id).await?;
            }
            self.batch(batch).await?;
        }
        Ok(())
    }

    async fn batch(&self, batch: Vec<GuardedPut<'_>>) -> Result<(), Failure> {
        let compare = join_json(&batch, |key, _, revision| {
            format!(r#"{{"key":"{key}","target":"MOD","result":"EQUAL","mod_revision":"{revision}"}}"#)
        });
        let puts = join_json(&batch, |key, KeyEntry { value, lease, .. }, _| {
            format!(r#"{{"request_put":{{"key":"{key}","value":"{}","lease":"{lease}"}}}}"#, base64(value))
        });

        if !self
            .destination
            .call("/v3/kv/txn", format!(r#"{{"compare":[{compare}],"success":[{puts}]}}"#))
            .await?
            .succeeded
        {
            self.confirm(&batch).await?;
        }

        let (progress, written) = &mut *self.done.lock().unwrap_or_else(PoisonError::into_inner);
        for (put, _) in batch {
            progress.step(put.bytes() as u64);
            written.keys += 1;
            written.bytes += put.bytes() as u64;
        }
        Ok(())
    }

    /// Handles a transaction whose comparisons failed. It is not an error if the keys already have the right values: an
    /// earlier attempt whose response was lost has written them.
    async fn confirm(&self, batch: &[GuardedPut<'_>]) -> Result<(), Failure> {
        let reads = join_json(batch, |key, _, _| format!(r#"{{"request_range":{{"key":"{key}"}}}}"#));
        let response = self.destination.call("/v3/kv/txn", format!(r#"{{"success":[{reads}]}}"#)).await?;
        let mut found: Vec<Option<KeyEntry>> = response
            .responses
            .into_iter()
            .map(|mut read| read.response_range.kvs.pop().map(KeyEntry::from))
            .collect();
        found.resize(batch.len(), None);

        let pairs = || batch.iter().zip(&found);
        if pairs().all(|((put, _), found)| found.as_ref().is_some_and(|found| put.is_same_as(found))) {
            return Ok(());
        }

        let changed =
            pairs().find(|((_, seen), found)| found.as_ref().map_or(0, |found| found.mod_revision) != *seen);
        let key = readable(&changed.map_or(batch[0].0, |((put, _), _)| put).entry.key);
        Err(Failure::Coded(
            CONDITION_FAILED,
            format!("a key was changed in Coracle during the import: key={key}"),
        ))
    }
}

/// Returns the write for `put`, or `None` if the destination already has it. If `new_lease` had to be granted again,
/// the keys that the plan saw on it have since expired with it.
fn guarded(put: &PlannedPut, new_lease: Option<i64>) -> Option<GuardedPut<'_>> {
    match put.existing.filter(|here| Some(here.lease) != new_lease) {
        Some(here) => (!here.is_same).then_some((put, here.mod_revision)),
        None => Some((put, 0)),
    }
}

fn batches(puts: &[PlannedPut], new_lease: Option<i64>) -> Vec<Vec<GuardedPut<'_>>> {
    let mut batches = Vec::<Vec<_>>::new();
    let mut bytes = 0;
    for guarded in puts.iter().filter_map(|put| guarded(put, new_lease)) {
        let more = guarded.0.request_bytes();
        bytes += more;
        if let Some(last) =
            batches.last_mut().filter(|last| last.len() < MAX_KEYS_PER_TXN && bytes <= REQUEST_BYTES)
        {
            last.push(guarded);
        } else {
            batches.push(vec![guarded]);
            bytes = more;
        }
    }
    batches
}

/// Formats each key of `batch` as JSON with `one`, and joins the results with commas.
fn join_json(batch: &[GuardedPut<'_>], one: impl Fn(String, &KeyEntry, i64) -> String) -> String {
    let each = batch.iter().map(|(put, revision)| one(base64(&put.entry.key), &put.entry, *revision));
    each.collect::<Vec<_>>().join(",")
}
