//! Checks whether anything is stored under an exact name. Resource types are named as in API paths.

use coracle_store::{Key, ResourceType, Selection, View};

use crate::shared::{declared_members, names};
use crate::{barrier, group, latch, selection, service, topic};

/// Returns whether an object exists. A topic pattern also counts if a topic starts with its literal prefix.
#[must_use]
pub fn object(view: View<'_>, resource_type: &str, name: &str) -> bool {
    let stem = name.find(['*', '>']).filter(|_| resource_type == topic::NAME).map(|end| &name[..end]);
    let is_all_but_wildcards = |stem: &&str| name[stem.len()..].chars().all(|it| "*>.".contains(it));
    any_key_starts_with(view, resource_type, &names::encode(name))
        || stem.filter(is_all_but_wildcards).is_some_and(|stem| prefix(view, resource_type, stem))
}

/// Returns whether any object's name starts with `prefix`.
#[must_use]
pub fn prefix(view: View<'_>, resource_type: &str, prefix: &str) -> bool {
    any_key_starts_with(view, resource_type, &names::encode_prefix(prefix))
}

/// Returns whether an object has an instance, member, party or subscription with this ID.
#[must_use]
pub fn part(view: View<'_>, resource_type: &str, (object, id): (&str, &str)) -> bool {
    let has = |key: Key| view.get(&key).is_some();
    let is_declared = |resource_type| has(declared_members::key(resource_type, &names::encode(object), id));
    match resource_type {
        service::NAME => has(service::key(object, id)),
        group::NAME => group::member(view, object, id).is_some(),
        topic::NAME => {
            topic::subscription(view, &topic::SubscriptionName { subject: object.into(), name: id.into() })
                .is_some()
        }
        latch::NAME => is_declared(latch::RESOURCE_TYPE) || has(latch::counted_key(object, id)),
        barrier::NAME => {
            is_declared(barrier::RESOURCE_TYPE)
                || has(barrier::party_key(object, id))
                || has(barrier::exit_key(object, id))
        }
        _ => false,
    }
}

fn any_key_starts_with(view: View<'_>, resource_type: &str, bytes: &[u8]) -> bool {
    let Some(Selection::Prefix(all)) = selection(resource_type, "") else { return false };
    all.first().is_some_and(|resource_type| view.scan(ResourceType(*resource_type), bytes).next().is_some())
}
