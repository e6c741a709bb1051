//! Reads a node's history in each of the ways that it offers, and compares the results with the ledger (C9, W4).

use std::sync::Arc;

use coracle_raft::Node;
use coracle_store::{Change, HistoryError, Key, Record, ResourceType, Revision, Selection, Store, Timestamp};

use crate::ledger::Ledger;
use crate::rng::SeededRng;
use crate::trace;
use crate::verdict::{Verdict, Violation, ensure};

/// A read of the history between two revisions.
#[derive(Debug, Clone)]
pub struct HistoryQuery {
    after: Revision,
    upto: Revision,
    keys: Selection,
    /// The size of each part of the result. Small sizes make a reader continue at many different positions.
    max_bytes: usize,
    kind: QueryKind,
}

#[derive(Debug, Clone)]
enum QueryKind {
    /// The changes, read oldest first, as a watch does.
    Forward,
    /// The changes, read newest first, as the timeline does.
    Backward,
    LastEvent(Key),
    /// The keys with this prefix at the first revision.
    Records(Key),
    RevisionAt(Timestamp),
}

#[derive(Debug, PartialEq, Eq)]
pub enum HistoryResult {
    /// Oldest first.
    Changes(Vec<Arc<Change>>),
    Records(Vec<(Key, Arc<Record>)>),
    Revision(Revision),
}

impl HistoryQuery {
    /// Reads all retained changes.
    pub fn everything(ledger: &Ledger) -> Self {
        let after = ledger.compacted();
        let upto = ledger.revision();
        Self { after, upto, keys: Selection::All, max_bytes: 1 << 20, kind: QueryKind::Forward }
    }

    /// Generates a query for keys that some workload has changed, or returns `None` if it finds none.
    pub fn generate(ledger: &Ledger, rng: &SeededRng) -> Option<Self> {
        let after = ledger.any_revision(rng);
        let upto = Revision(after.0 + rng.pick(&[1, 20, 500])).min(ledger.revision());
        let change_at = |revision| ledger.entry_of_revision(revision)?.change.as_deref();
        let time = change_at(after.next())?.time;
        let events = &change_at(Revision(rng.draw(after.0 + 1..=ledger.revision().0)))?.events;
        let key = events.get(rng.draw(0..events.len().max(1)))?.key.clone();
        let prefix = Key::new(key.resource_type(), &key.name()[..rng.draw(0..=key.name().len())]);
        let one = Selection::Key(key.clone());
        let several = Selection::Prefix(prefix.as_bytes().to_vec());
        let any = rng.pick(&[Selection::All, one.clone(), several.clone()]);
        let (kind, keys) = match rng.draw(0..7) {
            0 => (QueryKind::RevisionAt(time), Selection::All),
            1 => (QueryKind::LastEvent(key), one),
            2 => (QueryKind::Backward, any),
            // The ledger's changes do not include leases, which are stored among the sessions.
            3 | 4 if key.resource_type() != ResourceType::SESSION => (QueryKind::Records(prefix), several),
            _ => (QueryKind::Forward, any),
        };
        Some(Self { after, upto, keys, max_bytes: rng.pick(&[2 << 10, 1 << 20]), kind })
    }

    /// Runs the query inside the node's process. It may find history missing only if the archive has a hole or damage.
    pub async fn run(&self, node: &Node) -> Result<HistoryResult, HistoryError> {
        let before = node.archive().stats();
        let result = self.read(node).await;
        let after = node.archive().stats();
        let is_intact = before.missing_changes + after.missing_changes + after.damaged_blocks == 0
            && before.fetched_changes == after.fetched_changes;
        if is_intact && matches!(result, Err(HistoryError::Missing)) {
            let what = format!("{self:?} found history missing in an intact archive");
            trace::report_violation(Violation::new("C9", "", what));
        }
        result
    }

    async fn read(&self, node: &Node) -> Result<HistoryResult, HistoryError> {
        let revision = node.read(Store::revision);
        if revision < self.upto {
            return Err(HistoryError::Future(revision));
        }

        let result = match &self.kind {
            QueryKind::Forward => return self.forward(node).await.map(HistoryResult::Changes),
            QueryKind::Records(prefix) => {
                let records = node.read_at(self.after, |view| {
                    let rows = view.forward_from_prefix(prefix.clone());
                    rows.map(|(key, record)| (key.clone(), record.clone())).collect()
                });
                return records.await.map(HistoryResult::Records);
            }
            QueryKind::Backward => HistoryResult::Changes(self.backward(node).await?),
            QueryKind::LastEvent(key) => {
                let change = node.last_event(key, self.upto).await?.map(|(change, _)| change);
                HistoryResult::Changes(change.filter(|it| it.revision > self.after).into_iter().collect())
            }
            QueryKind::RevisionAt(time) => {
                HistoryResult::Revision(node.revision_at(*time).await?.min(self.upto))
            }
        };

        // These reads end at the compact revision without an error.
        let compacted = node.read(Store::compact_revision);
        if self.after < compacted { Err(HistoryError::Compacted(compacted)) } else { Ok(result) }
    }

    async fn forward(&self, node: &Node) -> Result<Vec<Arc<Change>>, HistoryError> {
        let mut changes = Vec::new();
        let mut after = self.after;
        while after < self.upto {
            let run = node
                .changes_after(after, self.upto, std::slice::from_ref(&self.keys), self.max_bytes)
                .await?;
            assert!(run.scanned_to > after, "a read of the changes after {after} made no progress");
            changes.extend(run.changes);
            after = run.scanned_to;
        }
        Ok(changes)
    }

    async fn backward(&self, node: &Node) -> Result<Vec<Arc<Change>>, HistoryError> {
        let mut changes = Vec::new();
        let mut next = Some(self.upto);
        while let Some(newest) = next.filter(|newest| *newest > self.after) {
            let slice = node.changes_up_to(newest, std::slice::from_ref(&self.keys), self.max_bytes).await?;
            assert!(slice.older < next, "a read of the changes up to {newest} made no progress");
            changes.extend(slice.changes.into_iter().filter(|change| change.revision > self.after));
            next = slice.older;
        }
        changes.reverse();
        Ok(changes)
    }

    /// Checks that a result is exact, and that only compacted history is reported as compacted.
    pub fn check(
        &self,
        ledger: &Ledger,
        subject: &str,
        result: &Result<HistoryResult, HistoryError>,
    ) -> Verdict {
        match result {
            Ok(found) => {
                let real = self.expected(ledger);
                ensure!(*found == real, "C9", subject, "{self:?} returned {found:?}, expected {real:?}");
            }
            Err(error) => {
                let is_right = match error {
                    HistoryError::Compacted(oldest) => self.after < *oldest && *oldest <= ledger.compacted(),
                    HistoryError::Future(revision) => *revision < self.upto,
                    error => matches!(error, HistoryError::Missing),
                };
                let compacted = ledger.compacted();
                ensure!(
                    is_right,
                    "C9",
                    subject,
                    "{self:?} failed with {error:?}, but history starts at {compacted}"
                );
            }
        }
        Ok(())
    }

    fn expected(&self, ledger: &Ledger) -> HistoryResult {
        let changes = ledger.touching(&self.keys, self.after).filter_map(|(entry, _)| entry.change.clone());
        let changes = changes.take_while(|change| change.revision <= self.upto);
        match self.kind {
            QueryKind::Forward | QueryKind::Backward => HistoryResult::Changes(changes.collect()),
            QueryKind::LastEvent(_) => HistoryResult::Changes(changes.last().into_iter().collect()),
            QueryKind::Records(_) => HistoryResult::Records(ledger.records(&self.keys, self.after)),
            QueryKind::RevisionAt(time) => {
                let until =
                    ledger.changes().map(|(_, change)| change).take_while(|change| change.time <= time);
                HistoryResult::Revision(
                    until.last().map_or(self.after, |change| change.revision).min(self.upto),
                )
            }
        }
    }
}
