//! The bytes that lie under the names of each role that has a limit of them.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::rights::Spans;
use super::{Names, Role, Rule, Verb};
use crate::ids::{Family, Key};
use crate::mvcc::{self, Keys};
use crate::record::Record;

struct Tally {
    spans: Spans,
    bytes: u64,
}

#[derive(Default)]
pub(super) struct Tallies {
    /// In the order of the names of their roles.
    all: Vec<(Box<str>, Tally)>,
    /// From each key on to the next: the places of those that count it.
    counting: BTreeMap<Key, Vec<usize>>,
}

impl Tallies {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn of(&self, role: &str) -> Option<u64> {
        self.place(role).ok().map(|place| self.all[place].1.bytes)
    }

    fn place(&self, role: &str) -> Result<usize, usize> {
        self.all.binary_search_by(|(name, _)| (**name).cmp(role))
    }

    /// A role is another, or gone. True if other keys are counted now: then they are to be [indexed](Self::index).
    pub fn set(&mut self, name: &str, role: Option<&Role>, keys: &Keys) -> bool {
        let spans = role.filter(|role| role.limits.bytes.is_some()).map(|role| {
            let written = role.rules.iter().filter(|rule| rule.allows(Verb::Write));
            Spans::of(written.flat_map(Rule::spread).flat_map(stored))
        });
        let tally = |spans| (name.into(), Tally { bytes: count(&spans, keys), spans });
        match (self.place(name), spans) {
            (Err(_), None) => return false,
            (Ok(place), Some(spans)) if self.all[place].1.spans.0 == spans.0 => return false,
            (Ok(place), Some(spans)) => self.all[place] = tally(spans),
            (Err(place), Some(spans)) => self.all.insert(place, tally(spans)),
            (Ok(place), None) => drop(self.all.remove(place)),
        }
        true
    }

    pub fn index(&mut self) {
        let spans = || self.all.iter().map(|(_, tally)| &tally.spans.0);
        let borders = spans().flatten().flat_map(|(start, end)| [start, end]);
        let mut counting: BTreeMap<Key, Vec<usize>> = borders.map(|key| (key.clone(), Vec::new())).collect();
        for (place, spans) in spans().enumerate() {
            for (start, end) in spans {
                counting.range_mut::<Key, _>(start..end).for_each(|(_, places)| places.push(place));
            }
        }
        self.counting = counting;
    }

    /// Follow a change of one key.
    pub fn replaced(&mut self, key: &Key, previous: Option<&Record>, record: Option<&Record>) {
        let Some((_, places)) = self.counting.range::<Key, _>(..=key).next_back() else { return };
        let size = |record: Option<&Record>| record.map_or(0, |record| mvcc::size(key, record.value.len()));
        for place in places {
            let bytes = &mut self.all[*place].1.bytes;
            *bytes = *bytes + size(record) - size(previous);
        }
    }
}

/// The keys of objects by these names: those of a recipe begin with the name and a zero. What an object gives up lies
/// beside it, and stays its own.
fn stored(names: Names) -> Vec<Names> {
    match names {
        Names::One(key) if key.family() != Family::KV => {
            [&b"\0"[..], b".dead\0"].map(|end| Names::Prefix(key.within(&[end]))).into()
        }
        names => vec![names],
    }
}

fn count(spans: &Spans, keys: &Keys) -> u64 {
    let within = |(start, end): &(Key, Key)| {
        keys.range((Bound::Included(start.clone()), Bound::Excluded(end.clone())))
    };
    spans.0.iter().flat_map(within).map(|(key, record)| mvcc::size(key, record.value.len())).sum()
}
