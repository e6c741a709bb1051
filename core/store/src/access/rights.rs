//! Merges the rules of a principal's roles into sorted key ranges that can be searched quickly.

use super::{Limits, Names, Need, Role, Rule, Verb};
use crate::ids::{Family, Key};

/// Sorted, half-open key ranges that neither overlap nor touch.
#[derive(Debug, Default)]
pub(super) struct Spans(pub Vec<(Key, Key)>);

impl Spans {
    pub fn of(names: impl Iterator<Item = Names>) -> Self {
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

    fn cover(&self, names: &Names) -> bool {
        let Some(end) = self.end_of(names.first()) else { return false };
        if let Names::One(key) = names { key < end } else { names.end() <= *end }
    }
}

/// The effective permissions and limits of one principal, combined from all of its roles.
#[derive(Debug, Default)]
pub struct Rights {
    is_admin: bool,
    by_verb: [Spans; Verb::ALL.len()],
    writes_blindly: bool,
    /// For each limit, the highest value that one of the roles sets. `bytes` is always `None`: it is tracked per role.
    pub limits: Limits,
}

impl Rights {
    /// Unrestricted rights, which every client has while authentication is disabled.
    #[must_use]
    pub fn all() -> Self {
        Self { is_admin: true, ..Self::default() }
    }

    #[must_use]
    pub fn of(roles: &[&Role]) -> Self {
        let all = || roles.iter().flat_map(|role| &role.rules);
        let spans = |verb| Spans::of(all().filter(|rule| rule.allows(verb)).flat_map(Rule::spread));
        let most =
            |limit: fn(&Limits) -> Option<u64>| roles.iter().filter_map(|role| limit(&role.limits)).max();
        let by_verb = Verb::ALL.map(spans);
        let is_read = |(start, end): &(Key, Key)| {
            by_verb[Verb::Read as usize].end_of(start).is_some_and(|read_until| end <= read_until)
        };
        Self {
            is_admin: roles.iter().any(|role| role.is_admin()),
            writes_blindly: !by_verb[Verb::Write as usize].0.iter().all(is_read),
            by_verb,
            limits: Limits {
                rate: most(|it| it.rate),
                streams: most(|it| it.streams),
                waits: most(|it| it.waits),
                sessions: most(|it| it.sessions),
                bytes: None,
            },
        }
    }

    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.is_admin
    }

    /// Returns whether some name may be written but not read.
    #[must_use]
    pub fn writes_blindly(&self) -> bool {
        self.writes_blindly
    }

    /// Returns whether all names in `permission` are allowed, by one rule or by several together.
    #[must_use]
    pub fn allow(&self, need: &Need) -> bool {
        self.is_admin || self.by_verb[need.verb as usize].cover(&need.names)
    }

    /// The parts of a rule that these rights do not cover.
    #[must_use]
    pub fn missing(&self, rule: &Rule) -> Vec<Need> {
        let mut missing = Vec::new();
        for verb in rule.verbs.iter() {
            let whole = verb.on(rule.names.clone());
            if whole == Need::everything() {
                missing.extend((!self.is_admin).then_some(whole));
                continue;
            }
            missing
                .extend(rule.spread().into_iter().map(|names| verb.on(names)).filter(|it| !self.allow(it)));
        }
        missing
    }
}

impl Role {
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.rules.iter().any(|rule| rule.verbs.has(Verb::Admin) && rule.names == Names::all(Family::ANY))
    }
}
