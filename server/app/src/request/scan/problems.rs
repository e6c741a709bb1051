//! Collects the problems that a scan finds, in bounded memory.

use std::collections::BTreeMap;

use coracle_api::AttentionItem;

use crate::attention::rank;

/// The number of problems that are kept. The others are only counted.
const KEPT: usize = 100;

#[derive(Debug, Clone, Default)]
pub struct Problems {
    worst: Vec<AttentionItem>,
    by_kind: BTreeMap<String, u64>,
}

impl Problems {
    /// The worst problems, in that order. Among equals, the order is that of the names.
    #[must_use]
    pub fn worst(&self) -> &[AttentionItem] {
        &self.worst
    }

    /// The number of all problems of each kind that occurs.
    pub fn by_kind(&self) -> impl Iterator<Item = (&str, u64)> {
        self.by_kind.iter().map(|(kind, count)| (kind.as_str(), *count))
    }

    #[must_use]
    pub fn total(&self) -> u64 {
        self.by_kind.values().sum()
    }

    pub(super) fn add(&mut self, item: AttentionItem) {
        *self.by_kind.entry(item.kind.clone()).or_default() += 1;
        self.keep(item);
    }

    /// Adds the problems of a scan that continued this one.
    pub(super) fn merge(&mut self, later: Self) {
        for (kind, count) in later.by_kind {
            *self.by_kind.entry(kind).or_default() += count;
        }
        later.worst.into_iter().for_each(|item| self.keep(item));
    }

    fn keep(&mut self, item: AttentionItem) {
        let own = rank(&item);
        self.worst.insert(self.worst.partition_point(|other| rank(other) <= own), item);
        self.worst.truncate(KEPT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attention::Kind;

    #[test]
    fn a_late_critical_problem_displaces_earlier_warnings() {
        let mut first = Problems::default();
        let mut second = Problems::default();
        for problems in [&mut first, &mut second] {
            (0..150).for_each(|number| problems.add(Kind::DeadLetters.item(number.to_string())));
        }
        second.add(Kind::Full.item("full".to_owned()));
        first.merge(second);
        let messages: Vec<_> = first.worst().iter().map(|it| it.message.as_str()).collect();
        assert_eq!((&messages[..3], messages.len()), (&["full", "0", "1"][..], KEPT));
        assert_eq!(first.by_kind().collect::<Vec<_>>(), [("dead_letters", 300), ("full", 1)]);
    }
}
