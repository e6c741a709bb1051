//! Selects the problems of objects that a summary shows to one caller.

use coracle_api::{AttentionItem, Severity};
use coracle_recipes::{self as recipes, queue};
use coracle_store::Store;

use crate::App;
use crate::attention::{Kind, is_critical, noun, quantity};
use crate::auth::ReadFilter;
use crate::request::scan::Problems;

/// The number of problems of one resource type that get an item of their own.
const NAMED: usize = 5;

/// Returns the worst problems of objects that the caller may read, and one item that counts all others.
pub(super) fn visible(
    app: &App,
    filter: &ReadFilter,
    family: &str,
    problems: &Problems,
) -> Vec<AttentionItem> {
    let is_visible = |item: &&AttentionItem| {
        item.name.as_ref().is_none_or(|name| app.node.read(|store| may_read(store, filter, family, name)))
    };
    let mut items: Vec<_> = problems.worst().iter().filter(is_visible).take(NAMED).cloned().collect();

    let others = problems.total().saturating_sub(items.len() as u64);
    if others > 0 {
        let others = quantity(others, if items.is_empty() { "problem" } else { "more problem" });
        let all = recipes::resource_type_by_name(family).map(|it| recipes::auth::with_prefix(it, ""));
        let remedy = if all.is_none_or(|all| filter.allows_names(|| Some(all))) {
            format!("Find them with `coracle {} ls --attention`.", noun(family))
        } else {
            format!("Ask someone who may read all {family}.")
        };

        let mut item = Kind::Objects.item(format!("The {family} have {others}. {remedy}"));
        let critical: u64 =
            problems.by_kind().filter(|(kind, _)| is_critical(kind)).map(|(_, count)| count).sum();
        if critical > items.iter().filter(|it| it.severity == Severity::Critical).count() as u64 {
            item.severity = Severity::Critical;
        }
        item.family = Some(family.to_owned());
        items.push(item);
    }

    items
}

fn may_read(store: &Store, filter: &ReadFilter, family: &str, name: &str) -> bool {
    match recipes::resource_type_by_name(family) {
        // An item for `NAME.dead` also reveals whether the queue `NAME` exists.
        Some(queue::RESOURCE_TYPE) => {
            filter.allows_queue(name)
                && name
                    .strip_suffix(queue::DEAD_LETTER_SUFFIX)
                    .is_none_or(|origin| filter.allows_queue(origin))
        }
        Some(resource_type) => filter.allows_names(|| Some(recipes::auth::object(resource_type, name))),
        None => {
            let session = name.parse().ok().and_then(|id| store.session(id));
            session.is_some_and(|session| filter.allows_session(store.view(), session))
        }
    }
}
