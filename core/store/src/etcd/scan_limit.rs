//! Limits the number of keys that an etcd transaction scans, without running it.

use super::{EtcdCompareTarget, EtcdKeyRange, EtcdOp, EtcdTxn, SortField};
use crate::command::reply::Rejection;
use crate::ids::Revision;
use crate::limits::TRANSACTION_SCAN_KEYS;
use crate::store::State;
use crate::view::View;

/// Comparing this many bytes of a value counts as scanning one more key.
const COMPARED_BYTES: usize = 256;

/// Counts the keys in the ranges that are compared or read, in all branches. Deleted ranges are not counted, because a
/// key can be deleted only once. Neither are ranges that the proposing node has read.
pub(super) fn check_scans(state: &State, transaction: &EtcdTxn) -> Result<(), Rejection> {
    ScanCounter { state, scanned: 0, puts: 0, has_read_history: false }.transaction(transaction)
}

struct ScanCounter<'a> {
    state: &'a State,
    scanned: usize,
    /// Puts seen so far. Each of them may add a key to a later range.
    puts: usize,
    has_read_history: bool,
}

impl ScanCounter<'_> {
    fn transaction(&mut self, transaction: &EtcdTxn) -> Result<(), Rejection> {
        let now = View::of(self.state);
        for compare in &transaction.compares {
            let compared =
                if let EtcdCompareTarget::Value(value) = &compare.target { value.len() } else { 0 };
            self.range(now, &compare.keys, compared)?;
        }

        for step in transaction.then.iter().chain(&transaction.otherwise) {
            match step {
                EtcdOp::Range(query)
                    if query.at.is_some()
                        && query.resolved_bytes.is_some()
                        && self.state.level.archives_history() => {}
                EtcdOp::Range(query) => {
                    let compared = if query.sort == SortField::Value { usize::MAX } else { 0 };
                    self.range(now, &query.keys, compared)?;
                    // A read of the past merges the current keys with the history.
                    if let Some(past) = query.at.and_then(|at| View::at(self.state, at).ok()) {
                        self.range(past, &query.keys, compared)?;
                        if matches!(query.keys, EtcdKeyRange::Range(..)) {
                            self.history(past.revision())?;
                        }
                    }
                }
                EtcdOp::Put(_) => self.puts += 1,
                EtcdOp::Delete { .. } => {}
                EtcdOp::Nested(nested) => self.transaction(nested)?,
            }
        }

        Ok(())
    }

    /// Counts the events since `at`. A read of the past steps over those in its range, also of keys that it does not
    /// return. One pass over the history is free.
    fn history(&mut self, at: Revision) -> Result<(), Rejection> {
        if std::mem::replace(&mut self.has_read_history, true) {
            self.scanned +=
                self.state.history.changes_after(at).map(|it| it.events.len().max(1)).sum::<usize>();
        }
        self.check()
    }

    /// Counts one pass over a range, in which up to `compared` bytes of each value are compared.
    fn range(&mut self, view: View<'_>, keys: &EtcdKeyRange, compared: usize) -> Result<(), Rejection> {
        if matches!(keys, EtcdKeyRange::One(_)) {
            return Ok(());
        }
        // Without a comparison the record is not touched, which saves a cache miss for each key.
        let bytes = |value: &[u8]| value.len().min(compared) / COMPARED_BYTES;
        let costs =
            keys.records(view).map(|(_, record)| if compared == 0 { 1 } else { 1 + bytes(&record.value) });
        self.scanned += self.puts + costs.sum::<usize>();
        self.check()
    }

    fn check(&self) -> Result<(), Rejection> {
        if self.scanned > TRANSACTION_SCAN_KEYS + self.state.keys.len() {
            // It names the published limit: the caller may not be allowed to know how many keys there are.
            let max = TRANSACTION_SCAN_KEYS as u64;
            let actual = self.scanned as u64;
            return Err(Rejection::OutOfBounds { what: "transaction_scan_keys".into(), limit: max, actual });
        }
        Ok(())
    }
}
