//! The writes of an import. Each holds only if its key is as the plan saw it, so nothing is replaced unseen or twice.
//!
//! Leases come last, each right before its keys: their time runs from then on.

use std::sync::{Mutex, PoisonError};

use coracle_etcd_file::Entry;
use futures::{StreamExt, TryStreamExt, stream};

use super::gateway::Gateway;
use super::plan::{Leased, Plan, Put, REQUEST_BYTES};
use super::wire::base64;
use crate::bytes_arg::readable;
use crate::exit::{Failure, REFUSED};
use crate::progress::Progress;

/// Of one transaction.
const KEYS: usize = 128;
/// Transactions, and leases, under way at once. Those of leases are mostly small.
const AT_ONCE: usize = 4;
const LEASES_AT_ONCE: usize = 32;

#[derive(Default, Clone, Copy)]
pub struct Written {
    pub keys: usize,
    pub bytes: u64,
}

/// A key to write, and the revision of its last change here; 0 if it is not here.
type Guarded<'a> = (&'a Put, i64);

struct Writer<'a> {
    here: &'a Gateway,
    done: Mutex<(Progress, Written)>,
}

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
    ended.inspect_err(|_| say!("coracle: the import is not whole; the same command goes on with it"))?;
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

    /// A transaction has not held. That is as it should be if an attempt whose answer was lost has written it.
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
        Err(Failure::Coded(REFUSED, format!("a key was changed here during the import: key={key}")))
    }
}

/// `None` if it is here already. What hung on a lease that had to be granted anew has gone with it since it was seen.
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

/// Something of each key in JSON, with commas.
fn list(batch: &[Guarded<'_>], one: impl Fn(String, &Entry, i64) -> String) -> String {
    let each = batch.iter().map(|(put, revision)| one(base64(&put.entry.key), &put.entry, *revision));
    each.collect::<Vec<_>>().join(",")
}
