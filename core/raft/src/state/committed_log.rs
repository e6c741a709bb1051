//! Detects a leader whose log contradicts the entries that this node has committed.
//!
//! Raft rules that out, so openraft takes committed entries to match without comparing them. It still happens if a
//! member votes after losing data, and its peers cannot tell (ADR 0017). This node may then hold the only copy of
//! acknowledged writes. It must stop before it acknowledges anything, or the cluster would serve two states.

use std::sync::Arc;

use coracle_store::InjectedBug;

use crate::state::shared::NodeShared;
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
    /// Returns the last committed entry, unless it is of `term`. In that case it came from the leader of `term`, so the
    /// two logs agree.
    pub fn last_unless_of(&self, term: u64) -> Option<LogId> {
        let is_other = |id: &LogId| id.leader_id.term != term;
        let saved = self.wal.stamp().committed;
        if saved.is_some_and(|id| !is_other(&id)) {
            return None;
        }
        // The state is ahead of the log's record after a snapshot or a power failure.
        saved.max(self.shared.read().position).filter(is_other)
    }

    /// Stops the node if a leader has entries that contradict the committed ones.
    pub fn check_leader(
        &self,
        leader: &Vote,
        entries: impl IntoIterator<Item = LogId>,
    ) -> Result<(), RaftUnavailable> {
        let term = leader.leader_id.term;
        let Some(committed) = self.last_unless_of(term) else { return Ok(()) };
        // A deposed leader can have entries that were overwritten. openraft rejects it.
        if self.wal.stamp().vote.is_some_and(|own| own.leader_id.term > term) {
            return Ok(());
        }
        let Some(theirs) = entries.into_iter().find(|id| contradicts(committed, *id)) else { return Ok(()) };
        let reason = format!(
            "the leader is missing acknowledged writes: its entry {} is of term {}, but this node has committed entry {} of term {}. A member must have voted after losing its data. Keep this data directory, and see \"Acknowledged writes are missing\" in docs/operations/disaster-recovery.md",
            theirs.index, theirs.leader_id.term, committed.index, committed.leader_id.term
        );
        self.shared.fail(&reason);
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
