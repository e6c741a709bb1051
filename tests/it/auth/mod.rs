//! Tests clusters with authentication enabled: the command line, bootstrap, and revoked permissions.
#![cfg(target_os = "linux")]

mod apply;
mod bootstrap;
mod commands;
mod jwt;
mod no_leader;
mod replication;
mod revocation;
mod rotation;
mod secret_leaks;

use crate::supervisor::fixture::Scene;

/// Shell helpers: `c` runs `coracle`, `admin` runs it as the administrator, and `fails` prints the exit code and error
/// output.
const WORDS: &str = r#"set -e; c() { coracle "$@"; }; admin() { coracle --token-file admin.token "$@"; }
quiet() { "$@" >/dev/null; }; fails() { "$@" 2>err >/dev/null || echo $?; cat err; };"#;

/// Runs a shell line that must succeed, and returns its output.
fn run(fixture: &Scene, line: &str) -> String {
    let output = fixture.command(&format!("{WORDS} {line}")).output().expect("a shell");
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Asserts that each line prints the expected text, in which `…` matches anything.
fn prints(fixture: &Scene, lines: &[(&str, &str)]) {
    for (line, expected) in lines {
        let printed = run(fixture, line);
        let mut parts = expected.split('…');
        let rest = printed.strip_prefix(parts.next().expect("a first part"));
        let rest = parts.fold(rest, |rest, part| Some(rest?.split_once(part)?.1));
        assert!(rest.is_some_and(|rest| rest.is_empty() || expected.ends_with('…')), "{line}: {printed:?}");
    }
}

async fn closed() -> Scene {
    let fixture = Scene::new().await;
    run(&fixture, "c init");
    fixture
}

/// Creates a role and a token named `name`, and saves the token in a file of that name.
fn allow(fixture: &Scene, name: &str, rules: &[&str]) {
    let rules = rules.iter().map(|rule| format!("--allow '{rule}'")).collect::<Vec<_>>().join(" ");
    run(
        fixture,
        &format!("admin role set {name} {rules}; admin token new {name} --role {name} --save {name}"),
    );
}
