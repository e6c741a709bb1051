//! Converts between etcd permissions and Coracle's rules for keys.

use bytes::Bytes;
use coracle_store::auth::{NameSet, Rule, Verb};
use coracle_store::{Key, ResourceType};

use crate::wire::auth::Permission;

const READ: i32 = 0;
const WRITE: i32 = 1;
const READWRITE: i32 = 2;
/// As a start key, the first of all keys. As a range end, the end of the keyspace.
const ZERO: &[u8] = &[0];

/// Converts a permission to a rule. Returns `None` if its key range is empty or its type is unknown.
pub fn to_rule(Permission { kind, key, range_end }: &Permission) -> Option<Rule> {
    let verbs: &[Verb] = match *kind {
        READ => &[Verb::Read],
        WRITE => &[Verb::Write],
        READWRITE => &[Verb::Read, Verb::Write],
        _ => return None,
    };

    let first = Key::new(ResourceType::KV, key);
    let end = Key::new(ResourceType::KV, range_end);
    let names = match (&key[..], &range_end[..]) {
        ([], _) => return None,
        (_, []) => NameSet::One(first),
        (ZERO, ZERO) => NameSet::all(ResourceType::KV),
        (_, ZERO) => NameSet::Range(first, None),
        _ if end <= first => return None,
        _ if Key::after_prefix(first.as_bytes()).as_ref() == Some(&end) => NameSet::Prefix(first),
        _ => NameSet::Range(first, Some(end)),
    };
    Some(Rule { verbs: verbs.iter().copied().collect(), names })
}

/// Converts a rule to a permission. Returns `None` if the rule allows neither reading nor writing keys.
pub fn from_rule(Rule { verbs, names }: &Rule) -> Option<Permission> {
    let has = |verb| verbs.has(verb) || verbs.has(Verb::Admin);
    let kind = match (has(Verb::Read), has(Verb::Write)) {
        _ if ![ResourceType::KV, ResourceType::ANY].contains(&names.first().resource_type()) => return None,
        (true, true) => READWRITE,
        (true, false) => READ,
        (false, true) => WRITE,
        (false, false) => return None,
    };

    let names = names.with_resource_type(ResourceType::KV);
    let first = names.first().name();
    let end = names.end();
    let range_end = match names {
        NameSet::One(_) => &[],
        _ if end.resource_type() == ResourceType::KV => end.name(),
        _ => ZERO,
    };
    let key = Bytes::copy_from_slice(if first.is_empty() { ZERO } else { first });
    Some(Permission { kind, key, range_end: Bytes::copy_from_slice(range_end) })
}

/// The permission that etcd reports for a role that allows everything.
pub fn root_permission() -> Permission {
    Permission { kind: READWRITE, key: Bytes::new(), range_end: Bytes::from_static(ZERO) }
}

#[cfg(test)]
mod tests {
    use coracle_app::auth::rules;

    use super::*;

    /// Covers all short keys and range ends. The rule passes through its text form, which `/v1` returns and accepts.
    #[test]
    fn permissions_round_trip_through_rules() {
        let bytes = [0, 1, b'a', b'b', b'*', 0xff];
        let pairs = bytes.iter().flat_map(|one| bytes.map(|other| vec![*one, other]));
        let all: Vec<Bytes> = bytes.map(|it| vec![it]).into_iter().chain(pairs).map(Into::into).collect();
        for (key, kind) in all.iter().zip([READ, WRITE, READWRITE].into_iter().cycle()) {
            for range_end in all.iter().chain([&Bytes::new()]) {
                let granted = Permission { kind, key: key.clone(), range_end: range_end.clone() };
                let has_keys = range_end.is_empty() || range_end == ZERO || key < range_end;
                let text = to_rule(&granted).map(|rule| rules::text(&rule));
                let converted = text.as_ref().and_then(|text| from_rule(&rules::parse(text).unwrap()));
                assert_eq!(converted, has_keys.then_some(granted), "{text:?}");
            }
        }
    }
}
