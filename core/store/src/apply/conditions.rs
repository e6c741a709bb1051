//! Evaluates the guards of a command and the conditions of a transaction.

use crate::command::reply::Rejection;
use crate::command::{Comparison, Condition};
use crate::feature_level::FeatureLevel;
use crate::ids::Key;
use crate::limits::OPERATIONS;
use crate::mvcc::record::Record;
use crate::program::Program;
use crate::validation::check_existing_key;
use crate::view::View;

pub(super) fn check_guards(
    view: View<'_>,
    program: &dyn Program,
    guards: &[Condition],
) -> Result<(), Rejection> {
    if guards.len() > OPERATIONS {
        return Err(Rejection::TooManyOperations(OPERATIONS as u64));
    }
    for (position, guard) in (0..).zip(guards) {
        check_condition(guard, view.level())?;
        evaluate_condition(view, program, guard)
            .map_err(|rejection| rejection.unwrap_or(Rejection::GuardFailed(position)))?;
    }
    Ok(())
}

/// Checks that a condition on a key names a plain key, and not the internal state of a recipe.
pub(super) fn check_condition(condition: &Condition, level: FeatureLevel) -> Result<(), Rejection> {
    match condition {
        Condition::Exists { key, .. }
        | Condition::ModRevision { key, .. }
        | Condition::CreateRevision { key, .. }
        | Condition::Version { key, .. }
        | Condition::Value { key, .. } => check_existing_key(key, level),
        Condition::Alive(_) | Condition::Program(_) => Ok(()),
    }
}

/// Evaluates a condition. If a recipe's condition is false, the error contains the recipe's reason.
pub(super) fn evaluate_condition(
    view: View<'_>,
    program: &dyn Program,
    condition: &Condition,
) -> Result<(), Option<Rejection>> {
    let number = |key: &Key, of: fn(&Record) -> u64| view.get(key).map_or(0, |record| of(record));
    let held = match condition {
        Condition::Exists { key, exists: expected } => view.get(key).is_some() == *expected,
        Condition::ModRevision { key, comparison, than } => {
            comparison.holds(&number(key, |record| record.mod_revision.0), &than.0)
        }
        Condition::CreateRevision { key, comparison, than } => {
            comparison.holds(&number(key, |record| record.create_revision.0), &than.0)
        }
        Condition::Version { key, comparison, than } => {
            comparison.holds(&number(key, |record| record.version), than)
        }
        Condition::Value { key, comparison, than } => {
            view.get(key).is_some_and(|record| comparison.holds(&record.value, than))
        }
        Condition::Alive(id) => view.session(*id).is_some(),
        Condition::Program(encoded) => return program.check(view, encoded).map_err(Some),
    };

    if held { Ok(()) } else { Err(None) }
}

impl Comparison {
    pub(crate) fn holds<T: Ord>(self, actual: &T, than: &T) -> bool {
        match self {
            Self::Equal => actual == than,
            Self::NotEqual => actual != than,
            Self::Less => actual < than,
            Self::Greater => actual > than,
        }
    }
}
