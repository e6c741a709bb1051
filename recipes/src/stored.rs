//! Checks whether anything is stored under an exact name. Resource types are named as in API paths.

use coracle_store::{Family, Key, Selection, View};

use crate::{barrier, declared, group, latch, names, selection, service, topic};

/// Returns whether an object exists. A topic pattern also counts if a topic starts with its literal prefix.
#[must_use]
pub fn object(view: View<'_>, family: &str, name: &str) -> bool {
    let stem = name.find(['*', '>']).filter(|_| family == topic::NAME).map(|end| &name[..end]);
    let is_all_but_wildcards = |stem: &&str| name[stem.len()..].chars().all(|it| "*>.".contains(it));
    begins(view, family, &names::closed(name))
        || stem.filter(is_all_but_wildcards).is_some_and(|stem| prefix(view, family, stem))
}

/// Returns whether any object's name starts with `prefix`.
#[must_use]
pub fn prefix(view: View<'_>, family: &str, prefix: &str) -> bool {
    begins(view, family, &names::open(prefix))
}

/// Returns whether an object has an instance, member, party or subscription with this ID.
#[must_use]
pub fn part(view: View<'_>, family: &str, (object, id): (&str, &str)) -> bool {
    let has = |key: Key| view.get(&key).is_some();
    let is_declared = |family| has(declared::key(family, &names::closed(object), id));
    match family {
        service::NAME => has(service::key(object, id)),
        group::NAME => group::member(view, object, id).is_some(),
        topic::NAME => {
            topic::subscription(view, &topic::Name { subject: object.into(), name: id.into() }).is_some()
        }
        latch::NAME => is_declared(latch::FAMILY) || has(latch::key_of(object, id)),
        barrier::NAME => {
            is_declared(barrier::FAMILY)
                || has(barrier::arrival(object, id))
                || has(barrier::way_out(object, id))
        }
        _ => false,
    }
}

fn begins(view: View<'_>, family: &str, bytes: &[u8]) -> bool {
    let Some(Selection::Prefix(all)) = selection(family, "") else { return false };
    all.first().is_some_and(|family| view.scan(Family(*family), bytes).next().is_some())
}
