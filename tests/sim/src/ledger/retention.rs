//! Checks that the cluster compacts only history that exceeds a limit (C9).

use coracle_store::{Action, Command, Revision, Store};

use super::Ledger;
use crate::verdict::{Verdict, ensure};

impl Ledger {
    /// Records a fault after which the leader may compact history within the limits: a full disk, or lost history.
    pub fn allow_early_compaction(&mut self) {
        self.may_compact_early = true;
    }

    /// Checks the last entry, which has produced `store`.
    pub(super) fn check_compaction(&self, store: &Store) -> Verdict {
        let [.., before, entry] = &self.entries[..] else { return Ok(()) };
        let Some(Command { principal, action: Action::Compact(_), .. }) = &entry.command else {
            return Ok(());
        };
        if &*principal.0 != "cluster" || entry.compacted == before.compacted || self.may_compact_early {
            return Ok(());
        }
        let target = entry.compacted;
        let limits = store.settings();
        let changes = || self.changes().map(|(_, change)| change).skip_while(|it| it.revision < target);
        let exceeds_limit = store.revision() >= Revision(target.0.saturating_add(limits.history_count))
            || target <= store.etcd_compact_revision()
            || changes().next().is_some_and(|it| it.time.after(limits.history_age) <= store.now())
            || changes().map(|change| change.bytes() as u64).sum::<u64>() > limits.history_bytes;
        ensure!(
            exceeds_limit,
            "C9",
            "",
            "at revision {}, the leader compacted revision {target}, which is within {limits:?}",
            store.revision()
        );
        Ok(())
    }
}
