//! Resolves the names in requests: to their normalized form, unless something is already stored under the exact bytes
//! given.
//!
//! A name that is already normalized needs no read of the state. `docs/internals/design/state-machine.md` explains why
//! this node's state is sufficient.

use coracle_api::name::{fold, fold_prefix};
use coracle_recipes::{self as recipes, exists};
use coracle_store::View;
use coracle_store::command::Condition;

use crate::App;

impl App {
    /// Resolves the name of an object of a resource type, such as `locks`.
    #[must_use]
    pub fn object_name(&self, family: &str, given: &str) -> String {
        self.resolve_name(given, fold(given).into(), |view| {
            exists::object(view, family, given)
                || (family == recipes::topic::NAME
                    && patterns(given).iter().any(|it| exists::prefix(view, family, it)))
        })
    }

    /// Resolves the name of an object's instance, member, party or subscription.
    #[must_use]
    pub fn part_name(&self, family: &str, (object, given): (&str, &str)) -> String {
        self.resolve_name(given, fold(given).into(), |view| exists::part(view, family, (object, given)))
    }

    /// Resolves a name prefix. A non-empty prefix never becomes empty, which would match all names.
    #[must_use]
    pub fn name_prefix(&self, family: &str, given: &str) -> String {
        let folded = fold_prefix(given);
        let keeps_name = folded.is_empty() || !recipes::RECIPE_NAMES.contains(&family);
        self.resolve_name(given, folded.into(), |view| keeps_name || exists::prefix(view, family, given))
    }

    fn resolve_name(&self, given: &str, folded: String, keeps_name: impl Fn(View<'_>) -> bool) -> String {
        if folded != given && self.node.read(|store| keeps_name(store.view())) {
            return given.to_owned();
        }
        folded
    }

    /// The guard for a claim under an unnormalized name. If the object is removed meanwhile, other clients resolve to
    /// the normalized name, so this claim must not recreate it.
    #[must_use]
    pub fn unnormalized_name_guard(&self, family: &str, name: &str) -> Option<Condition> {
        (fold(name) != name)
            .then(|| recipes::Condition::Exists { resource_type: family.into(), name: name.into() }.encode())
    }
}

/// The prefixes of patterns that may match a topic name as given but not once it is normalized. A subscription with
/// such a pattern would miss the messages.
fn patterns(topic: &str) -> Vec<String> {
    let stems = topic.match_indices('.').map(|(dot, _)| &topic[..=dot]);
    stems
        .filter(|stem| fold_prefix(stem) != *stem)
        .flat_map(|stem| [format!("{stem}*"), format!("{stem}>")])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unfolded_patterns_keep_the_spelling_of_a_topic() {
        assert_eq!(patterns("a.e\u{301}.x"), ["a.e\u{301}.*", "a.e\u{301}.>"]);
        assert!(patterns("a.e\u{301}").is_empty());
    }
}
