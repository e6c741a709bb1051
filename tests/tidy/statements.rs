//! Checks that a statement binds or assigns one value, and that an assertion checks one condition.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::syntax::{line_number, masked, parentheses, split};
use crate::tree::{none, read, tracked};

#[test]
fn each_statement_does_one_thing() {
    let mut wrong = String::new();
    for path in tracked(|path| path.ends_with(".rs")) {
        let code = masked(&read(&path));
        for line in packed_bindings(&code) {
            writeln!(wrong, "{path}:{line} binds or assigns several values; write one statement for each, or a chain of `let`s")
                .unwrap();
        }
        for line in packed_assertions(&code) {
            writeln!(wrong, "{path}:{line} asserts several conditions; write one assertion for each")
                .unwrap();
        }
    }
    none(&wrong);
}

/// The lines that have a tuple on both sides of `=`, unless they only reorder its elements.
fn packed_bindings(code: &str) -> Vec<usize> {
    let ends: BTreeMap<usize, usize> = parentheses(code).into_iter().map(|it| (it.start, it.end)).collect();
    let mut lines = Vec::new();
    for (&start, &end) in &ends {
        let Some(value) = code[end + 1..].trim_start().strip_prefix('=') else { continue };
        let Some(value) = value.trim_start().strip_prefix('(') else { continue };
        let value_start = code.len() - value.len();
        let value_end = ends[&value_start];
        let is_receiver = code[value_end + 1..].trim_start().starts_with('.');
        if is_receiver || !starts_tuple_pattern(&code[..start - 1]) {
            continue;
        }

        let mut places = split(&code[start..end], ",");
        let mut values = split(&code[value_start..value_end], ",");
        places.sort_unstable();
        values.sort_unstable();
        if values.len() > 1 && places != values {
            lines.push(line_number(code, start));
        }
    }
    lines
}

/// Whether a parenthesis that follows `before` opens a tuple pattern, or the type of one.
fn starts_tuple_pattern(before: &str) -> bool {
    let before = before.trim_end();
    ["let", ";", "{", "}", "=>", "|", "):"].iter().any(|token| before.ends_with(token))
}

/// The lines of the assertions whose condition is a conjunction.
fn packed_assertions(code: &str) -> Vec<usize> {
    let is_conjunction =
        |condition: &str| split(condition, " && ").len() > 1 && split(condition, " || ").len() == 1;
    parentheses(code)
        .into_iter()
        .filter(|arguments| code[..arguments.start].ends_with("assert!("))
        .filter(|arguments| split(&code[arguments.clone()], ",").first().is_some_and(|it| is_conjunction(it)))
        .map(|arguments| line_number(code, arguments.start))
        .collect()
}

#[test]
fn packed_bindings_are_distinguished_from_other_tuples() {
    let is_packed = |statement: &str| !packed_bindings(&masked(&format!("{{ {statement} }}"))).is_empty();
    for statement in [
        "let (a, b) = (x, y);",
        "let (mut a, b) =\n    (f(1, 2), \")\");",
        "let (a, b): (u8, _) = (x, y);",
        "let (Some(a), Some(b)) = (x, y) else { return };",
        "if let (Some(a), true) = (x, y) {}",
        "f(); (self.a, *b) = (x, y);",
        "match m { _ => (a, b) = (x, y), }",
        "f(|x| (a, b) = (x, y));",
    ] {
        assert!(is_packed(statement), "{statement}");
    }

    for statement in [
        "(a, b) = (b, a);",
        "let (a, b) = pair();",
        "let (a, b) = (x + y).halves();",
        "let (a, b) = (x, y).into();",
        "let pair: (u8, u8) = (x, y);",
        "*entry(a, b) = (x, y);",
        "(a, b) == (x, y)",
        "match m { (a, b) => (x, y), }",
        "// let (a, b) = (x, y);\n",
    ] {
        assert!(!is_packed(statement), "{statement}");
    }
}

#[test]
fn conjunctions_are_distinguished_from_single_conditions() {
    let is_packed = |statement: &str| !packed_assertions(&masked(statement)).is_empty();
    for statement in ["assert!(a && b);", "debug_assert!(\n    f(1, 2)\n        && b,\n    \"why\"\n);"] {
        assert!(is_packed(statement), "{statement}");
    }

    for statement in [
        "assert!(a || b && c);",
        "assert!(!(a && b));",
        "assert!(all(|x| x.a && x.b));",
        "assert!(a, \"{}\", b && c);",
        "assert!(line == \"a && b\");",
    ] {
        assert!(!is_packed(statement), "{statement}");
    }
}
