//! Tracks how many bytes are stored under the writable names of each role that has a byte limit.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::rights::MergedRanges;
use super::{NameSet, Role, Rule, Verb};
use crate::ids::{Key, ResourceType};
use crate::mvcc::record::{Event, Record};
use crate::mvcc::{self, KeyMap};
use crate::testing::work_counter::step;
use crate::versions;

struct RoleUsage {
    spans: MergedRanges,
    /// The role's index in [`UsageByRole::bytes`].
    slot: usize,
}

#[derive(Default)]
pub(super) struct UsageByRole {
    by_role: BTreeMap<Box<str>, RoleUsage>,
    bytes: Vec<BTreeMap<ResourceType, u64>>,
    free_slots: Vec<usize>,
    /// For the keys from each entry up to the next: the slots that count them, ascending. Adjacent entries differ.
    slots_by_range: BTreeMap<Key, Vec<usize>>,
}

impl UsageByRole {
    pub fn is_empty(&self) -> bool {
        self.by_role.is_empty()
    }

    pub fn used_bytes(&self, role: &str) -> Option<u64> {
        self.by_role.get(role).map(|usage| self.bytes[usage.slot].values().sum())
    }

    /// Returns the part of [`Self::used_bytes`] that is stored in one resource type.
    pub fn used_bytes_of(&self, role: &str, resource_type: ResourceType) -> Option<u64> {
        self.bytes[self.by_role.get(role)?.slot].get(&resource_type).copied()
    }

    /// Updates the usage after a role was changed or removed. Touches only the ranges of that role.
    pub fn set(&mut self, name: &str, role: Option<&Role>, keys: &KeyMap) {
        let spans = role.filter(|role| role.limits.bytes.is_some()).map(|role| {
            let written = role.rules.iter().filter(|rule| rule.allows(Verb::Write));
            MergedRanges::merge(written.flat_map(Rule::expand).flat_map(stored_keys))
        });
        if self.by_role.get(name).map(|usage| &usage.spans.0) == spans.as_ref().map(|spans| &spans.0) {
            return;
        }

        if let Some(RoleUsage { spans, slot }) = self.by_role.remove(name) {
            self.update(&spans, |slots| slots.retain(|other| *other != slot));
            self.free_slots.push(slot);
        }

        if let Some(spans) = spans {
            let slot = self.free_slots.pop().unwrap_or_else(|| {
                self.bytes.push(BTreeMap::new());
                self.bytes.len() - 1
            });
            self.bytes[slot] = count_bytes(&spans, keys);
            self.update(&spans, |slots| slots.insert(slots.partition_point(|other| *other < slot), slot));
            self.by_role.insert(name.into(), RoleUsage { spans, slot });
        }
    }

    /// Change the slots of all keys within `spans`.
    fn update(&mut self, spans: &MergedRanges, change: impl Fn(&mut Vec<usize>)) {
        for (start, end) in &spans.0 {
            for border in [start, end] {
                if !self.slots_by_range.contains_key(border) {
                    self.slots_by_range.insert(border.clone(), self.slots_before(border).to_vec());
                }
            }
            for (_, slots) in self.slots_by_range.range_mut::<Key, _>(start..end) {
                step(0);
                change(slots);
            }
            for border in [start, end] {
                if self.slots_by_range.get(border).is_some_and(|slots| slots == self.slots_before(border)) {
                    self.slots_by_range.remove(border);
                }
            }
        }
    }

    /// The slots of the keys just before `border`.
    fn slots_before(&self, border: &Key) -> &[usize] {
        self.slots_by_range.range::<Key, _>(..border).next_back().map_or(&[], |(_, slots)| slots)
    }

    /// Updates the usage after one key has changed.
    pub fn on_key_changed(&mut self, key: &Key, previous: Option<&Record>, record: Option<&Record>) {
        let Some((_, slots)) = self.slots_by_range.range::<Key, _>(..=key).next_back() else { return };
        for slot in slots {
            let bytes = self.bytes[*slot].entry(key.resource_type()).or_default();
            *bytes = *bytes + size(key, record) - size(key, previous);
        }
    }

    /// Returns whether the events, taken together, have raised a role's usage.
    pub fn has_grown(&self, role: &str, events: &[Event]) -> bool {
        let Some(usage) = self.by_role.get(role) else { return false };
        let counted = events.iter().filter(|event| {
            let range = self.slots_by_range.range::<Key, _>(..=&event.key).next_back();
            range.is_some_and(|(_, slots)| slots.contains(&usage.slot))
        });
        let before: u64 = counted.clone().map(|it| size(&it.key, it.previous.as_deref())).sum();
        counted.map(|it| size(&it.key, it.record.as_deref())).sum::<u64>() > before
    }
}

fn size(key: &Key, record: Option<&Record>) -> u64 {
    record.map_or(0, |record| mvcc::quota_size(key, record.value.len()))
}

/// Maps object names to the keys that store them. A recipe's keys start with the object's name and a zero byte. Its
/// dead letters are stored under `NAME.dead` and count towards the same object. The versions of a plain
/// key count towards that key.
fn stored_keys(names: NameSet) -> Vec<NameSet> {
    match names {
        NameSet::One(key) if key.resource_type() != ResourceType::KV => {
            [&b"\0"[..], b".dead\0"].map(|end| NameSet::Prefix(key.extended(&[end]))).into()
        }
        names if names.first().resource_type() == ResourceType::KV => vec![versions::rows_of(&names), names],
        names => vec![names],
    }
}

fn count_bytes(spans: &MergedRanges, keys: &KeyMap) -> BTreeMap<ResourceType, u64> {
    let within = |(start, end): &(Key, Key)| {
        keys.range((Bound::Included(start.clone()), Bound::Excluded(end.clone())))
    };
    let mut bytes = BTreeMap::new();
    for (key, record) in spans.0.iter().flat_map(within) {
        *bytes.entry(key.resource_type()).or_default() += size(key, Some(record));
    }
    bytes
}
