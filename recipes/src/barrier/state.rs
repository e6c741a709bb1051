//! The stored records of a barrier: its generations and its parties.

use coracle_store::{Record, Revision, Timestamp};
use minicbor::{Decode, Encode};

use super::{Config, Kind, Why};

/// The number of runs of broken generations that are remembered for clients that retry.
const BROKEN: usize = 16;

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
    pub broken: Vec<Broken>,
    /// For a double barrier: the number of parties that have entered in this generation.
    #[n(8)]
    pub came: Option<u64>,
    /// Records of waiting and inside parties that were written up to this revision are deleted and await cleanup.
    #[n(9)]
    pub gone: Option<Revision>,
    /// Records of parties that left, written up to this revision, are deleted and await cleanup.
    #[n(10)]
    pub all_out: Option<Revision>,
    /// For a double barrier: the part of the wait queue that is being admitted.
    #[n(11)]
    pub entering: Option<Entering>,
}

/// Consecutive generations that broke for the same reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Broken {
    /// The last generation of the run.
    #[n(0)]
    pub generation: u64,
    #[n(1)]
    pub why: Why,
    /// The first generation of the run, if it has more than one.
    #[n(2)]
    pub first: Option<u64>,
}

/// The progress of admitting more parties than one entry can update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Entering {
    /// The arrival of the last party to admit.
    #[n(0)]
    pub last: (u64, u64),
    /// The index that the next admitted party gets.
    #[n(1)]
    pub next: u64,
}

/// The stored record of a party.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Entrant {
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
pub(super) enum Stage {
    Waiting,
    Inside,
    Out,
}

impl State {
    pub fn running(&self) -> bool {
        self.inside + self.leaving > 0
    }

    /// Returns whether a party that arrives now passes without waiting.
    pub fn lets_in(&self, config: Config) -> bool {
        let completes = self.waiting + 1 >= config.parties;
        match config.kind {
            Kind::Gate => self.open,
            Kind::Double if self.running() => !config.exact,
            Kind::Cyclic | Kind::Double => completes,
        }
    }

    /// Returns whether the record of a waiting or inside party is valid, rather than awaiting cleanup.
    pub fn has(&self, record: &Record) -> bool {
        self.gone.is_none_or(|gone| record.mod_revision > gone)
    }

    /// Returns whether the record of a party that has left is valid, rather than awaiting cleanup.
    pub fn has_out(&self, record: &Record) -> bool {
        self.all_out.is_none_or(|all_out| record.mod_revision > all_out)
    }

    /// Returns whether a party is being admitted, although its record still shows it as waiting.
    pub fn is_entering(&self, entrant: &Entrant) -> bool {
        entrant.inside.is_none() && self.entering.is_some_and(|entering| entrant.arrival <= entering.last)
    }

    /// Returns the arrival after which the valid wait queue entries start.
    pub fn begin(&self) -> (u64, u64) {
        self.gone.map_or((0, 0), |gone| (gone.0, u64::MAX))
    }

    /// Returns the arrival after which the entries start that are waiting and not being admitted.
    pub fn front(&self) -> (u64, u64) {
        self.entering.map_or(self.begin(), |entering| entering.last.max(self.begin()))
    }

    /// Returns the result of a finished generation, or `None` for the current or a future one. A generation of an
    /// earlier barrier with the same name is reported as deleted.
    pub fn fate(&self, generation: u64) -> Option<Result<(), Why>> {
        if generation >= self.generation {
            return None;
        }
        if generation < self.first {
            return Some(Err(Why::Deleted));
        }
        let run = |broken: &&Broken| {
            (broken.first.unwrap_or(broken.generation)..=broken.generation).contains(&generation)
        };
        if let Some(broken) = self.broken.iter().find(run) {
            return Some(Err(broken.why));
        }
        let forgotten =
            self.broken.len() == BROKEN && self.broken.first().is_some_and(|it| generation < it.generation);
        Some(if forgotten { Err(Why::Forgotten) } else { Ok(()) })
    }

    /// Records that the current generation broke. With `runs`, consecutive breaks for the same reason share one record.
    pub fn note_broken(&mut self, why: Why, runs: bool) {
        let generation = self.generation;
        if let Some(last) =
            self.broken.last_mut().filter(|last| runs && last.why == why && last.generation + 1 == generation)
        {
            last.first.get_or_insert(last.generation);
            last.generation = generation;
            return;
        }
        if self.broken.len() == BROKEN {
            self.broken.remove(0);
        }
        self.broken.push(Broken { generation, why, first: None });
    }
}
