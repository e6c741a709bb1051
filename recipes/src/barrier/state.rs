//! The stored records of a barrier: its generations and its parties.

use coracle_store::{Record, Revision, Timestamp};
use minicbor::{Decode, Encode};

use super::{BreakReason, Config, Kind};

/// The number of runs of broken generations that are remembered for clients that retry.
const MAX_BROKEN_RUNS: usize = 16;

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct State {
    /// The generation that is filling or inside.
    #[n(0)]
    pub generation: u64,
    /// The first generation of this barrier. Lower numbers belong to a deleted barrier of the same name.
    #[n(1)]
    pub first: u64,
    #[n(2)]
    pub open: bool,
    #[n(3)]
    pub waiting: u64,
    /// For a double barrier: the number of parties inside, including those that are being admitted.
    #[n(4)]
    pub inside: u64,
    /// The number of parties that have left while others are still inside.
    #[n(5)]
    pub leaving: u64,
    /// When the barrier times out and breaks for the waiting parties.
    #[n(6)]
    pub due: Option<Timestamp>,
    /// The most recent runs of broken generations, oldest first.
    #[n(7)]
    pub broken: Vec<BrokenRun>,
    /// For a double barrier: the number of parties that have entered in this generation.
    #[n(8)]
    pub entered: Option<u64>,
    /// Records of waiting and inside parties that were written up to this revision are deleted and await cleanup.
    #[n(9)]
    pub members_deleted_upto: Option<Revision>,
    /// Records of parties that left, written up to this revision, are deleted and await cleanup.
    #[n(10)]
    pub exits_deleted_upto: Option<Revision>,
    /// For a double barrier: the part of the wait queue that is being admitted.
    #[n(11)]
    pub entering: Option<PendingAdmission>,
    /// For a double barrier: the most recent generations from which a party was removed while inside, oldest first.
    #[n(12)]
    pub incomplete: Option<Vec<u64>>,
}

/// Consecutive generations that broke for the same reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct BrokenRun {
    /// The last generation of the run.
    #[n(0)]
    pub generation: u64,
    #[n(1)]
    pub reason: BreakReason,
    /// The first generation of the run, if it has more than one.
    #[n(2)]
    pub first: Option<u64>,
}

/// The progress of admitting more parties than one entry can update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct PendingAdmission {
    /// The arrival of the last party to admit.
    #[n(0)]
    pub last: (u64, u64),
    /// The index that the next admitted party gets.
    #[n(1)]
    pub next: u64,
}

/// The stored record of a party.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct PartyRecord {
    /// Log time of the arrival.
    #[n(0)]
    pub since: Timestamp,
    /// The arrival revision and the number within that entry. Together they order the wait queue.
    #[n(1)]
    pub arrival: (u64, u64),
    /// The party's arrival index once it is inside, or `None` while it waits.
    #[n(2)]
    pub inside: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PartyStage {
    Waiting,
    Inside,
    Out,
}

impl State {
    pub fn is_running(&self) -> bool {
        self.inside + self.leaving > 0
    }

    /// Returns whether a party that arrives now passes without waiting.
    pub fn admits_immediately(&self, config: Config) -> bool {
        let completes = self.waiting + 1 >= config.parties;
        match config.kind {
            Kind::Gate => self.open,
            Kind::Double if self.is_running() => !config.exact,
            Kind::Cyclic | Kind::Double => completes,
        }
    }

    /// Returns whether the record of a waiting or inside party is valid, rather than awaiting cleanup.
    pub fn is_member_valid(&self, record: &Record) -> bool {
        self.members_deleted_upto.is_none_or(|gone| record.mod_revision > gone)
    }

    /// Returns whether the record of a party that has left is valid, rather than awaiting cleanup.
    pub fn is_exit_valid(&self, record: &Record) -> bool {
        self.exits_deleted_upto.is_none_or(|all_out| record.mod_revision > all_out)
    }

    /// Returns whether a party is being admitted, although its record still shows it as waiting.
    pub fn is_entering(&self, party: &PartyRecord) -> bool {
        party.inside.is_none() && self.entering.is_some_and(|entering| party.arrival <= entering.last)
    }

    /// Returns the arrival after which the valid wait queue entries start.
    pub fn queue_start(&self) -> (u64, u64) {
        self.members_deleted_upto.map_or((0, 0), |gone| (gone.0, u64::MAX))
    }

    /// Returns the arrival after which the entries start that are waiting and not being admitted.
    pub fn waiters_start(&self) -> (u64, u64) {
        self.entering.map_or(self.queue_start(), |entering| entering.last.max(self.queue_start()))
    }

    /// Returns the result of a finished generation, or `None` for the current or a future one. A generation of an
    /// earlier barrier with the same name is reported as deleted.
    pub fn outcome_of(&self, generation: u64) -> Option<Result<(), BreakReason>> {
        if generation >= self.generation {
            return None;
        }
        if generation < self.first {
            return Some(Err(BreakReason::Deleted));
        }
        let run = |broken: &&BrokenRun| {
            (broken.first.unwrap_or(broken.generation)..=broken.generation).contains(&generation)
        };
        if let Some(broken) = self.broken.iter().find(run) {
            return Some(Err(broken.reason));
        }
        let forgotten = self.broken.len() == MAX_BROKEN_RUNS
            && self.broken.first().is_some_and(|it| generation < it.generation);
        Some(if forgotten { Err(BreakReason::Forgotten) } else { Ok(()) })
    }

    /// Records that a party inside was removed, so that the current generation cannot end with all having left.
    pub fn record_incomplete(&mut self) {
        let incomplete = self.incomplete.get_or_insert_default();
        if incomplete.last() != Some(&self.generation) {
            incomplete.push(self.generation);
            incomplete.drain(..incomplete.len().saturating_sub(MAX_BROKEN_RUNS));
        }
    }

    /// Returns why not all parties of a double barrier's generation have left, if that is so or no longer known.
    pub fn why_incomplete(&self, generation: u64) -> Option<BreakReason> {
        let incomplete = self.incomplete.as_deref().unwrap_or_default();
        if self.generation == 0 || generation < self.first {
            Some(BreakReason::Deleted)
        } else if incomplete.contains(&generation) {
            Some(BreakReason::Lost)
        } else {
            (incomplete.len() == MAX_BROKEN_RUNS && generation < incomplete[0])
                .then_some(BreakReason::Forgotten)
        }
    }

    /// Records that the current generation broke. With `runs`, consecutive breaks for the same reason share one record.
    pub fn record_broken(&mut self, reason: BreakReason, runs: bool) {
        let generation = self.generation;
        if let Some(last) = self
            .broken
            .last_mut()
            .filter(|last| runs && last.reason == reason && last.generation + 1 == generation)
        {
            last.first.get_or_insert(last.generation);
            last.generation = generation;
            return;
        }
        if self.broken.len() == MAX_BROKEN_RUNS {
            self.broken.remove(0);
        }
        self.broken.push(BrokenRun { generation, reason, first: None });
    }
}
