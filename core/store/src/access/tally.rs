//! Tracks how many bytes are stored under the writable names of each role that has a byte limit.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::rights::Spans;
use super::{Names, Role, Rule, Verb};
use crate::ids::{Family, Key};
use crate::mvcc::{self, Keys};
use crate::record::Record;
use crate::steps::step;

struct Tally {
    spans: Spans,
    /// The role's index in [`UsageByRole::bytes`].
    slot: usize,
}

#[derive(Default)]
pub(super) struct Tallies {
    by_role: BTreeMap<Box<str>, Tally>,
    bytes: Vec<u64>,
    free_slots: Vec<usize>,
    /// For the keys from each entry up to the next: the slots that count them, ascending. Adjacent entries differ.
    counting: BTreeMap<Key, Vec<usize>>,
}

impl Tallies {
    pub fn is_empty(&self) -> bool {
        self.by_role.is_empty()
    }

    pub fn of(&self, role: &str) -> Option<u64> {
        self.by_role.get(role).map(|tally| self.bytes[tally.slot])
    }

    /// Updates the usage after a role was changed or removed. Touches only the ranges of that role.
    pub fn set(&mut self, name: &str, role: Option<&Role>, keys: &Keys) {
        let spans = role.filter(|role| role.limits.bytes.is_some()).map(|role| {
            let written = role.rules.iter().filter(|rule| rule.allows(Verb::Write));
            Spans::of(written.flat_map(Rule::spread).flat_map(stored))
        });
        if self.by_role.get(name).map(|tally| &tally.spans.0) == spans.as_ref().map(|spans| &spans.0) {
            return;
        }
        if let Some(Tally { spans, slot }) = self.by_role.remove(name) {
            self.update(&spans, |slots| slots.retain(|other| *other != slot));
            self.free_slots.push(slot);
        }
        if let Some(spans) = spans {
            let slot = self.free_slots.pop().unwrap_or_else(|| {
                self.bytes.push(0);
                self.bytes.len() - 1
            });
            self.bytes[slot] = count(&spans, keys);
            self.update(&spans, |slots| slots.insert(slots.partition_point(|other| *other < slot), slot));
            self.by_role.insert(name.into(), Tally { spans, slot });
        }
    }

    /// Change the slots of all keys within `spans`.
    fn update(&mut self, spans: &Spans, change: impl Fn(&mut Vec<usize>)) {
        for (start, end) in &spans.0 {
            for border in [start, end] {
                if !self.counting.contains_key(border) {
                    self.counting.insert(border.clone(), self.before(border).to_vec());
                }
            }
            for (_, slots) in self.counting.range_mut::<Key, _>(start..end) {
                step(0);
                change(slots);
            }
            for border in [start, end] {
                if self.counting.get(border).is_some_and(|slots| slots == self.before(border)) {
                    self.counting.remove(border);
                }
            }
        }
    }

    /// The slots of the keys just before `border`.
    fn before(&self, border: &Key) -> &[usize] {
        self.counting.range::<Key, _>(..border).next_back().map_or(&[], |(_, slots)| slots)
    }

    /// Updates the usage after one key has changed.
    pub fn replaced(&mut self, key: &Key, previous: Option<&Record>, record: Option<&Record>) {
        let Some((_, slots)) = self.counting.range::<Key, _>(..=key).next_back() else { return };
        let size = |record: Option<&Record>| record.map_or(0, |record| mvcc::size(key, record.value.len()));
        for slot in slots {
            let bytes = &mut self.bytes[*slot];
            *bytes = *bytes + size(record) - size(previous);
        }
    }
}

/// Maps object names to the keys that store them. A recipe's keys start with the object's name and a zero byte. Its
/// dead letters are stored under `NAME.dead` and count towards the same object.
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
