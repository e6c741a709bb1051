//! Tests that the README's two commands share one build, and that the simulator's features stay out of it.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns one line for each library of a build, with its features.
fn libraries(selection: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix=none", "--format={p} [{f}]"])
        .args(selection)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    assert!(lines.contains("coracle-store"), "{lines}");
    lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn build_is_shared_with_the_tests() {
    let server = libraries(&["--package=coracle", "--edges=no-dev"]);
    let tests = libraries(&["--workspace"]);
    let rebuilt: Vec<_> = server.difference(&tests).collect();
    assert!(
        rebuilt.is_empty(),
        "the tests need more features; add them in clients/cli/Cargo.toml: {rebuilt:#?}"
    );
}

#[test]
fn only_the_simulator_has_injected_bugs() {
    let has_bugs = |selection| libraries(selection).iter().any(|line| line.contains("injected-bugs"));
    assert!(!has_bugs(&["--workspace"]));
    assert!(has_bugs(&["--package=coracle-sim", "--features=simulation"]));
}
