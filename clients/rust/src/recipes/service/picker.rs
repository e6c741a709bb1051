//! Chooses among instances without scanning them.
//!
//! An instance with the weight w has a turn every 1/w of a virtual time, and the earliest turn is next. A change affects
//! only the turns of its own instance.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use rand::seq::IndexedRandom;

/// The virtual time between two turns of an instance with the weight 1.
const CYCLE: u128 = 1 << 40;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Strategy {
    RoundRobin,
    Random,
    #[default]
    Weighted,
}

impl Strategy {
    /// Returns the strategy that a client can follow, or else the default.
    pub fn named(name: Option<&str>) -> Self {
        match name {
            Some("round_robin") => Self::RoundRobin,
            Some("random") => Self::Random,
            _ => Self::Weighted,
        }
    }
}

/// The instances with a weight above 0.
#[derive(Debug, Default)]
pub(super) struct Picker {
    pub strategy: Strategy,
    candidates: Vec<Candidate>,
    index_of: HashMap<Arc<str>, usize>,
    turns: BTreeSet<(u128, Arc<str>)>,
    /// The time of the last turn, or 0 before the first.
    now: u128,
}

#[derive(Debug)]
struct Candidate {
    id: Arc<str>,
    interval: u128,
    due: u128,
}

impl Picker {
    pub fn new(strategy: Strategy) -> Self {
        Self { strategy, ..Self::default() }
    }

    /// Adds an instance or changes its weight. A weight of 0 removes it.
    pub fn set(&mut self, id: &str, weight: u16) {
        let share = if self.strategy == Strategy::Weighted { weight } else { weight.min(1) };
        let interval = CYCLE.checked_div(share.into());
        if self.index_of.get(id).map(|index| self.candidates[*index].interval) == interval {
            return;
        }
        self.remove(id);
        let Some(interval) = interval else { return };
        // A random first turn keeps the clients of a service from all choosing the same order.
        let id = Arc::<str>::from(id);
        let due = self.now + rand::random_range(1..=interval);
        self.turns.insert((due, Arc::clone(&id)));
        self.index_of.insert(Arc::clone(&id), self.candidates.len());
        self.candidates.push(Candidate { id, interval, due });
    }

    fn remove(&mut self, id: &str) {
        let Some(index) = self.index_of.remove(id) else { return };
        let removed = self.candidates.swap_remove(index);
        self.turns.remove(&(removed.due, removed.id));
        if let Some(moved) = self.candidates.get(index) {
            self.index_of.insert(Arc::clone(&moved.id), index);
        }
    }

    /// Returns the ID of the next instance.
    pub fn pick(&mut self) -> Option<&str> {
        if self.strategy == Strategy::Random {
            return Some(&self.candidates.choose(&mut rand::rng())?.id);
        }
        let (due, id) = if self.now == 0 { self.first_turn()? } else { self.turns.pop_first()? };
        let candidate = &mut self.candidates[self.index_of[&id]];
        self.now = due;
        candidate.due = due + candidate.interval;
        self.turns.insert((candidate.due, id));
        Some(&candidate.id)
    }

    /// Draws by weight, because the earliest of the random first turns would favor the heavy instances too much.
    fn first_turn(&mut self) -> Option<(u128, Arc<str>)> {
        let first = self.candidates.choose_weighted(&mut rand::rng(), |it| CYCLE / it.interval).ok()?;
        let (_, id) = self.turns.take(&(first.due, Arc::clone(&first.id)))?;
        Some((1, id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn picks(picker: &mut Picker, count: usize) -> String {
        (0..count).map(|_| picker.pick().unwrap().to_owned()).collect()
    }

    #[test]
    fn picks_follow_the_weights_and_skip_removed_instances() {
        let mut picker = Picker::default();
        for (id, weight) in [("x", 9), ("a", 1), ("b", 2), ("c", 4), ("d", 0), ("x", 0)] {
            picker.set(id, weight);
        }
        let ids = picks(&mut picker, 700);
        assert_eq!(["a", "b", "c"].map(|id| ids.matches(id).count()), [100, 200, 400]);
    }

    #[test]
    fn first_picks_follow_the_weights() {
        let first_pick = |_| {
            let mut picker = Picker::default();
            picker.set("a", 1);
            picker.set("b", 3);
            picks(&mut picker, 1)
        };
        let count = (0..8000).map(first_pick).filter(|id| id == "a").count();
        assert!((1750..2250).contains(&count), "{count}");
    }

    #[test]
    fn a_change_does_not_restart_the_rotation() {
        let mut picker = Picker::new(Strategy::RoundRobin);
        for (id, weight) in [("a", 1), ("b", 5), ("c", 9)] {
            picker.set(id, weight);
        }
        let round = picks(&mut picker, 3);
        let mut later = String::new();
        for weight in 1..=6 {
            picker.set("a", weight);
            picker.set("new", 1);
            picker.set("new", 0);
            later += &picks(&mut picker, 1);
        }
        assert_eq!(later, round.repeat(2));
    }
}
