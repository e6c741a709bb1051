//! Checks that product code selects a rule by its named predicate, not by comparing feature levels, and that only the
//! state machine knows the rules of levels that are no longer served.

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

/// The files outside the state machine that see a state before it has risen: during a replay, or in a backup.
const READERS_OF_OLD_STATES: [&str; 4] = [
    "clients/cli/src/commands/snapshot.rs",
    "core/raft/src/leader/clocks.rs",
    "core/raft/src/storage/archive.rs",
    "core/raft/src/storage/identity.rs",
];

/// Returns the predicates of all levels up to and including the oldest served one.
fn rules_of_old_levels() -> Vec<String> {
    let lines: Vec<String> =
        code_lines(DEFINITIONS).into_iter().map(|(_, line)| line.trim().to_owned()).collect();
    let oldest = lines.iter().find_map(|line| line.strip_prefix("pub const OLDEST_SERVED: Self = Self::"));
    let heading = oldest.expect("the constant names a level").replace(';', " {");
    let table = lines.iter().position(|line| line == "rules! {").expect("the table of rules");
    let block = lines.iter().position(|line| *line == heading).expect("the rules of that level");
    let length = lines[block..].iter().position(|line| line == "}").expect("the end of its rules");
    lines[table..block + length].iter().filter_map(|line| line.strip_suffix(',')).map(str::to_owned).collect()
}

#[test]
fn only_the_state_machine_asks_for_old_rules() {
    let rules = rules_of_old_levels();
    assert!(rules.iter().any(|rule| rule == "unique_tokens"), "{rules:?}");
    let is_checked = |path: &str| {
        let is_state_machine = path.starts_with("core/store/") || path.starts_with("recipes/");
        is_product_code(path) && !is_state_machine && !READERS_OF_OLD_STATES.contains(&path)
    };

    let mut wrong = String::new();
    for path in tracked(is_checked) {
        for (number, line) in
            code_lines(&path).into_iter().filter(|(_, line)| line.to_lowercase().contains("level"))
        {
            let is_asked = |rule: &&String| {
                line.contains(&format!(".{rule}()")) || line.contains(&format!("FeatureLevel::{rule}"))
            };
            if let Some(rule) = rules.iter().find(is_asked) {
                writeln!(wrong, "{path}:{number} asks for `{rule}`, which every served level has").unwrap();
            }
        }
    }
    none(&wrong);
}
