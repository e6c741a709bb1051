//! Writes the keys and leases of an import. Each write is conditional on the key's revision in the plan, so it never
//! overwrites a concurrent change and is never applied twice.
//!
//! Leases are granted last, each immediately before its keys are written, because a TTL starts at the grant.

use std::sync::{Mutex, PoisonError};

use coracle_etcd_file::Entry;
use futures::{StreamExt, TryStreamExt, stream};

use super::gateway::Gateway;
use super::plan::{Leased, Plan, Put, REQUEST_BYTES};
use super::wire::base64;
use crate::bytes_arg::readable;
use crate::exit::{Failure, REFUSED};
use crate::progress::Progress;

/// The maximum number of keys in one transaction.
const KEYS: usize = 128;
/// The number of concurrent transactions for keys without a lease.
const AT_ONCE: usize = 4;
/// The number of leases that are written concurrently. Their transactions are usually small.
const LEASES_AT_ONCE: usize = 32;

#[derive(Default, Clone, Copy)]
pub struct Written {
    pub keys: usize,
    pub bytes: u64,
}

/// A key to write, and its expected `mod_revision` in the destination (0 if it does not exist).
type Guarded<'a> = (&'a Put, i64);

struct Writer<'a> {
    here: &'a Gateway,
    done: Mutex<(Progress, Written)>,
}

/// Counts what [`write_plan`] would write.
pub fn foreseen(plan: &Plan) -> Written {
    let all = plan.leased.values().flat_map(|leased| &leased.puts).chain(&plan.lasting);
    let add = |sum: Written, (put, _): Guarded<'_>| Written {
        keys: sum.keys + 1,
        bytes: sum.bytes + put.bytes() as u64,
    };
    all.filter_map(|put| guarded(put, None)).fold(Written::default(), add)
}

pub async fn all(here: &Gateway, plan: &Plan) -> Result<Written, Failure> {
    let progress = Progress::new("importing", foreseen(plan).keys as u64);
    let writer = Writer { here, done: Mutex::new((progress, Written::default())) };
    let both = async {
        let lasting = stream::iter(batches(&plan.lasting, None)).map(Ok);
        lasting.try_for_each_concurrent(AT_ONCE, |batch| writer.batch(batch)).await?;
        let leased = stream::iter(&plan.leased).map(Ok);
        leased.try_for_each_concurrent(LEASES_AT_ONCE, |(id, leased)| writer.lease(*id, leased)).await
    };
    let ended = both.await;
    let (progress, written) = writer.done.into_inner().unwrap_or_else(PoisonError::into_inner);
    progress.finish();
    ended.inspect_err(|_| {
        say!("coracle: the import is incomplete; run the same command again to resume it")
    })?;
    Ok(written)
}

impl Writer<'_> {
    async fn lease(&self, id: i64, leased: &Leased) -> Result<(), Failure> {
        let is_new = self.here.grant(id, leased.ttl).await?;
        for (number, batch) in batches(&leased.puts, is_new.then_some(id)).into_iter().enumerate() {
            if number > 0 {
                self.here.renew(id).await?;
            }
            self.batch(batch).await?;
        }
        Ok(())
    }

    async fn batch(&self, batch: Vec<Guarded<'_>>) -> Result<(), Failure> {
        let compare = list(&batch, |key, _, revision| {
            format!(r#"{{"key":"{key}","target":"MOD","result":"EQUAL","mod_revision":"{revision}"}}"#)
        });
        let puts = list(&batch, |key, Entry { value, lease, .. }, _| {
            format!(r#"{{"request_put":{{"key":"{key}","value":"{}","lease":"{lease}"}}}}"#, base64(value))
        });
        if !self
            .here
            .ask("/v3/kv/txn", format!(r#"{{"compare":[{compare}],"success":[{puts}]}}"#))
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
    async fn confirm(&self, batch: &[Guarded<'_>]) -> Result<(), Failure> {
        let reads = list(batch, |key, _, _| format!(r#"{{"request_range":{{"key":"{key}"}}}}"#));
        let answer = self.here.ask("/v3/kv/txn", format!(r#"{{"success":[{reads}]}}"#)).await?;
        let mut found: Vec<Option<Entry>> = answer
            .responses
            .into_iter()
            .map(|mut read| read.response_range.kvs.pop().map(Entry::from))
            .collect();
        found.resize(batch.len(), None);
        let pairs = || batch.iter().zip(&found);
        if pairs().all(|((put, _), found)| found.as_ref().is_some_and(|found| put.is_same_as(found))) {
            return Ok(());
        }
        let changed =
            pairs().find(|((_, seen), found)| found.as_ref().map_or(0, |found| found.mod_revision) != *seen);
        let key = readable(&changed.map_or(batch[0].0, |((put, _), _)| put).entry.key);
        Err(Failure::Coded(REFUSED, format!("a key was changed in Coracle during the import: key={key}")))
    }
}

/// Returns the write for `put`, or `None` if the destination already has it. If `new_lease` had to be granted again,
/// the keys that the plan saw on it have since expired with it.
fn guarded(put: &Put, new_lease: Option<i64>) -> Option<Guarded<'_>> {
    match put.here.filter(|here| Some(here.lease) != new_lease) {
        Some(here) => (!here.is_same).then_some((put, here.mod_revision)),
        None => Some((put, 0)),
    }
}

fn batches(puts: &[Put], new_lease: Option<i64>) -> Vec<Vec<Guarded<'_>>> {
    let (mut batches, mut bytes) = (Vec::<Vec<_>>::new(), 0);
    for guarded in puts.iter().filter_map(|put| guarded(put, new_lease)) {
        let more = guarded.0.request_bytes();
        bytes += more;
        if let Some(last) = batches.last_mut().filter(|last| last.len() < KEYS && bytes <= REQUEST_BYTES) {
            last.push(guarded);
        } else {
            batches.push(vec![guarded]);
            bytes = more;
        }
    }
    batches
}

/// Formats each key of `batch` as JSON with `one`, and joins the results with commas.
fn list(batch: &[Guarded<'_>], one: impl Fn(String, &Entry, i64) -> String) -> String {
    let each = batch.iter().map(|(put, revision)| one(base64(&put.entry.key), &put.entry, *revision));
    each.collect::<Vec<_>>().join(",")
}
