//! Checks that product code selects a rule by its named predicate, not by comparing feature levels.

use std::fmt::Write as _;

use crate::tree::{code_lines, none, tracked};

/// The module that defines the predicates.
const DEFINITIONS: &str = "core/store/src/feature_level.rs";

fn is_product_code(path: &str) -> bool {
    path.ends_with(".rs") && path.contains("/src/") && !path.starts_with("tests/")
}

/// Whether `line` has an ordering operator next to a `FeatureLevel` constant. It relies on rustfmt, which puts spaces
/// around operators and starts a continuation line with the operator.
fn compares_levels(line: &str) -> bool {
    let is_constant = |word: &str| {
        word.split_once("FeatureLevel::")
            .is_some_and(|(_, name)| name.starts_with(|c: char| c.is_ascii_uppercase()))
    };
    let is_operator = |word: &str| ["<", "<=", ">", ">="].contains(&word);
    let words: Vec<&str> = line.split_whitespace().collect();
    words.windows(2).any(|pair| {
        (is_operator(pair[0]) && is_constant(pair[1])) || (is_constant(pair[0]) && is_operator(pair[1]))
    })
}

#[test]
fn rules_are_selected_by_named_predicates() {
    let mut wrong = String::new();
    for path in tracked(|path| is_product_code(path) && path != DEFINITIONS) {
        let lines = code_lines(&path).into_iter().take_while(|(_, line)| line != "mod tests {");
        for (number, _) in lines.filter(|(_, line)| compares_levels(line)) {
            writeln!(wrong, "{path}:{number} compares feature levels; use a predicate from {DEFINITIONS}")
                .unwrap();
        }
    }
    none(&wrong);
}

#[test]
fn comparisons_are_distinguished_from_values() {
    assert!(compares_levels("if txn.level() < FeatureLevel::EPOCHS {"));
    assert!(compares_levels("    >= coracle_store::FeatureLevel::EPOCHS"));
    assert!(compares_levels("(FeatureLevel::EPOCHS <= level).then(f)"));
    assert!(compares_levels("level.0 > FeatureLevel::NEWEST.0"));
    assert!(!compares_levels("_ => FeatureLevel::FIRST,"));
    assert!(!compares_levels("levels.max().unwrap_or(FeatureLevel::EPOCHS)"));
}
