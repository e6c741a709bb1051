//! Detects a leader whose log contradicts the entries that this node has committed.
//!
//! Raft rules that out, so openraft takes committed entries to match without comparing them. It still happens if a
//! member votes after losing data, and its peers cannot tell (`docs/internals/design/membership.md`). This node may
//! then hold the only copy of acknowledged writes. It must stop before it acknowledges anything, or the cluster would
//! serve two states.

use std::sync::Arc;

use coracle_store::InjectedBug;

use crate::state::shared::NodeShared;
use crate::storage::rejection::RejectionKind;
use crate::storage::wal::Wal;
use crate::transport::RaftUnavailable;
use crate::types::{LogId, Vote};

/// Returns whether no log can contain both entries. In a log, terms never decrease.
pub fn contradicts(one: LogId, other: LogId) -> bool {
    let by_term = one.leader_id.cmp(&other.leader_id);
    by_term.is_ne() && by_term != one.index.cmp(&other.index) && !InjectedBug::ForkedLogIgnored.is_on()
}

/// The committed part of this node's log.
#[derive(Clone)]
pub struct CommittedLog {
    pub wal: Wal,
    pub shared: Arc<NodeShared>,
}

impl CommittedLog {
    /// Returns the last entry that is known to be committed.
    pub fn last(&self) -> Option<LogId> {
        let stamp = self.wal.stamp();
        let is_current = |id: &LogId| stamp.vote.is_some_and(|vote| vote.leader_id.term == id.leader_id.term);
        // The state can be ahead after a snapshot or a power failure. Its lock is avoided in the usual case.
        stamp.committed.filter(is_current).or_else(|| stamp.committed.max(self.shared.read().position))
    }

    /// Stops the node if a leader has entries that contradict the committed ones.
    pub fn check_leader(
        &self,
        leader: &Vote,
        entries: impl IntoIterator<Item = LogId>,
    ) -> Result<(), RaftUnavailable> {
        let Some(committed) = self.last() else { return Ok(()) };
        let Some(own) = self.wal.stamp().vote else { return Ok(()) };
        let term = leader.leader_id.term;
        // A deposed leader can have entries that were overwritten. openraft rejects it.
        if term < own.leader_id.term || InjectedBug::ForkedLogIgnored.is_on() {
            return Ok(());
        }

        let evidence = if term == committed.leader_id.term {
            let is_second_leader = own.committed && own.leader_id != leader.leader_id;
            is_second_leader.then(|| format!("it is the second leader of term {term}"))
        } else {
            let theirs = entries.into_iter().find(|id| contradicts(committed, *id));
            theirs.map(|id| format!("its entry {} is of term {}", id.index, id.leader_id.term))
        };
        let Some(evidence) = evidence else { return Ok(()) };

        let reason = format!(
            "the leader is missing acknowledged writes: {evidence}, but this node has committed entry {} of term {}. A member must have voted after losing its data. Keep this data directory, and see \"Acknowledged writes are missing\" in docs/operations/disaster-recovery.md",
            committed.index, committed.leader_id.term
        );
        self.shared.reject(RejectionKind::Conflicting, reason.clone());
        Err(RaftUnavailable(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::CommittedLeaderId;

    #[test]
    fn entries_contradict_if_term_and_index_disagree_on_their_order() {
        let id = |term, index| LogId::new(CommittedLeaderId::new(term), index);
        for (term, expected) in [(1, [false, true, true]), (2, [false; 3]), (3, [true, true, false])] {
            assert_eq!([9, 10, 11].map(|index| contradicts(id(2, 10), id(term, index))), expected, "{term}");
        }
    }
}
