//! Merges the rules of a principal's roles into sorted key ranges that can be searched quickly.

use super::{NameSet, RequiredPermission, Role, RoleLimits, Rule, Verb};
use crate::ids::{Key, ResourceType};

/// Sorted, half-open key ranges that neither overlap nor touch.
#[derive(Debug, Default)]
pub(super) struct MergedRanges(pub Vec<(Key, Key)>);

impl MergedRanges {
    pub fn merge(names: impl Iterator<Item = NameSet>) -> Self {
        let mut all: Vec<_> = names.map(|names| (names.first().clone(), names.end())).collect();
        all.sort_unstable();
        let mut spans: Vec<(Key, Key)> = Vec::new();
        for (start, end) in all {
            match spans.last_mut() {
                Some((_, last)) if start <= *last => *last = end.max(last.clone()),
                _ => spans.push((start, end)),
            }
        }
        Self(spans)
    }

    /// Returns the end of the last range that starts at or before `key`.
    fn end_of(&self, key: &Key) -> Option<&Key> {
        self.0[..self.0.partition_point(|(start, _)| start <= key)].last().map(|(_, end)| end)
    }

    fn covers(&self, names: &NameSet) -> bool {
        let Some(end) = self.end_of(names.first()) else { return false };
        if let NameSet::One(key) = names { key < end } else { names.end() <= *end }
    }
}

/// The effective permissions and limits of one principal, combined from all of its roles.
#[derive(Debug, Default)]
pub struct Rights {
    is_admin: bool,
    by_verb: [MergedRanges; Verb::ALL.len()],
    has_write_without_read: bool,
    /// For each limit, the highest value that one of the roles sets. `bytes` and `write_rate` are always `None`:
    /// they are tracked per role.
    pub limits: RoleLimits,
}

impl Rights {
    /// Unrestricted rights, which every client has while authentication is disabled.
    #[must_use]
    pub fn unrestricted() -> Self {
        Self { is_admin: true, ..Self::default() }
    }

    #[must_use]
    pub fn from_roles(roles: &[&Role]) -> Self {
        let all = || roles.iter().flat_map(|role| &role.rules);
        let spans = |verb| MergedRanges::merge(all().filter(|rule| rule.allows(verb)).flat_map(Rule::expand));
        let max =
            |limit: fn(&RoleLimits) -> Option<u64>| roles.iter().filter_map(|role| limit(&role.limits)).max();
        let by_verb = Verb::ALL.map(spans);
        let is_read = |(start, end): &(Key, Key)| {
            by_verb[Verb::Read as usize].end_of(start).is_some_and(|read_until| end <= read_until)
        };

        Self {
            is_admin: roles.iter().any(|role| role.is_admin()),
            has_write_without_read: !by_verb[Verb::Write as usize].0.iter().all(is_read),
            by_verb,
            limits: RoleLimits {
                rate: max(|it| it.rate),
                streams: max(|it| it.streams),
                waits: max(|it| it.waits),
                sessions: max(|it| it.sessions),
                bytes: None,
                write_rate: None,
            },
        }
    }

    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.is_admin
    }

    /// Returns whether some name may be written but not read.
    #[must_use]
    pub fn has_write_without_read(&self) -> bool {
        self.has_write_without_read
    }

    /// Returns whether all names in `permission` are allowed, by one rule or by several together.
    #[must_use]
    pub fn allows(&self, permission: &RequiredPermission) -> bool {
        self.is_admin || self.by_verb[permission.verb as usize].covers(&permission.names)
    }

    /// The parts of a rule that these rights do not cover.
    #[must_use]
    pub fn missing(&self, rule: &Rule) -> Vec<RequiredPermission> {
        let mut missing = Vec::new();
        for verb in rule.verbs.iter() {
            let whole = verb.on(rule.names.clone());
            if whole == RequiredPermission::admin() {
                missing.extend((!self.is_admin).then_some(whole));
                continue;
            }
            missing
                .extend(rule.expand().into_iter().map(|names| verb.on(names)).filter(|it| !self.allows(it)));
        }
        missing
    }
}

impl Role {
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.rules
            .iter()
            .any(|rule| rule.verbs.has(Verb::Admin) && rule.names == NameSet::all(ResourceType::ANY))
    }
}
