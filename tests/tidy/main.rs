//! Enforces the repository's rules: crate dependencies, determinism, names, statements, sizes, documentation pages and links.
//!
//! Only files that git tracks are checked. Each test reports all of its violations at once.

#![allow(
    clippy::case_sensitive_file_extension_comparisons,
    reason = "names in this repository are lower case"
)]

mod axum_names;
mod feature_levels;
mod isolation;
mod simulated;
mod statements;
mod syntax;
mod tree;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use tree::{
    code_lines, dependencies, dependency_lines, dependency_name, has_word, manifests, none, read, root,
    tracked,
};

/// The workspace crates that each crate may depend on. Anything else is forbidden, except in tests.
const ARROWS: &[(&str, &[&str])] = &[
    ("api", &[]),
    ("core/tls", &[]),
    ("server/etcd-file", &[]),
    ("core/store", &[]),
    ("core/raft", &["coracle-store", "coracle-tls"]),
    ("recipes", &["coracle-store"]),
    ("server/host", &["coracle-api", "coracle-store", "coracle-raft"]),
    ("server/app", &["coracle-api", "coracle-store", "coracle-raft", "coracle-recipes", "coracle-host"]),
    ("server/http", BELOW_A_PROTOCOL),
    ("server/manual", &["coracle-api"]),
    ("server/dns", &["coracle-host", "coracle-app"]),
    (
        "server/etcd",
        &[
            "coracle-api",
            "coracle-store",
            "coracle-raft",
            "coracle-recipes",
            "coracle-host",
            "coracle-app",
            "coracle-etcd-file",
        ],
    ),
    (
        "server/process",
        &[
            "coracle-api",
            "coracle-tls",
            "coracle-store",
            "coracle-raft",
            "coracle-recipes",
            "coracle-host",
            "coracle-app",
            "coracle-http",
            "coracle-manual",
            "coracle-etcd",
            "coracle-dns",
        ],
    ),
    ("clients/rust", &["coracle-api", "coracle-tls"]),
    ("clients/cli", &["coracle-api", "coracle-client", "coracle-etcd-file", "coracle-server", "coracle-tls"]),
    ("examples", &["coracle-client", "coracle-tests", TEST_SUPPORT]),
    // The client only times failovers. Load must cost the same on both sides of a comparison.
    ("tests/bench", &["coracle-client", "coracle-tests", TEST_SUPPORT]),
    (
        "tests",
        &[
            "coracle-api",
            "coracle-client",
            "coracle-store",
            "coracle-recipes",
            "coracle-server",
            TEST_SUPPORT,
        ],
    ),
    ("tests/sim", BELOW_A_PROTOCOL),
    ("tests/support", &[]),
];

/// The tests of every crate may use this one.
const TEST_SUPPORT: &str = "coracle-test-support";

const BELOW_A_PROTOCOL: &[&str] =
    &["coracle-api", "coracle-store", "coracle-raft", "coracle-recipes", "coracle-host", "coracle-app"];

/// Dependencies that one crate alone may name.
const ONLY_IN: &[(&str, &str)] = &[
    ("openraft", "core/raft"),
    ("openraft-rt", "core/raft"),
    ("openraft-rt-tokio", "core/raft"),
    ("redb", "core/raft"),
    ("axum", "server/http"),
    ("tonic", "server/etcd"),
];

/// Dependencies that a crate must not have, because application logic is independent of the protocols.
const NEVER_IN: &[(&str, &[&str])] =
    &[("server/app", &["http", "http-body", "hyper", "serde", "serde_json", "schemars"])];

/// Crates whose source is a pure function of the log.
const PURE: &[&str] = &["core/store/src", "recipes/src"];

/// Sources of nondeterminism that those crates must not use.
const IMPURE: &[&str] = &[
    "HashMap",
    "HashSet",
    "RandomState",
    "SystemTime",
    "Instant",
    "std::fs",
    "std::net",
    "std::thread",
    "std::env",
    "std::process",
    "std::io",
    "rand::",
    "uuid::",
    "tokio::",
    "println!",
    "f64",
];

/// Names that are too vague to be allowed.
const EMPTY_NAMES: &[&str] = &["util", "utils", "common", "helper", "helpers", "misc", "manager"];

/// Blank lines do not count.
const LINES_MAX: usize = 500;

#[test]
fn crate_dependencies_follow_the_layers() {
    let mut wrong = String::new();
    for (folder, allowed) in ARROWS {
        for (name, section) in dependencies(folder) {
            let own = name.starts_with("coracle");
            if own && section == "dependencies" && !allowed.contains(&name.as_str()) {
                writeln!(wrong, "{folder} may not depend on {name}").unwrap();
            }
            // A crate's tests follow the same dependency rules, so that it can be tested alone.
            let is_exempt = *folder == "tests" || name == TEST_SUPPORT;
            if own && section == "dev-dependencies" && !is_exempt && !allowed.contains(&name.as_str()) {
                writeln!(wrong, "the tests of {folder} may not depend on {name}").unwrap();
            }
            if let Some((_, home)) = ONLY_IN.iter().find(|(only, _)| *only == name)
                && home != folder
            {
                writeln!(wrong, "{name} belongs to {home}, not to {folder}").unwrap();
            }
            let never = NEVER_IN.iter().filter(|(never, _)| never == folder);
            if never.flat_map(|(_, names)| *names).any(|never| *never == name) {
                writeln!(wrong, "{folder} may not know {name}").unwrap();
            }
        }
    }
    let members: BTreeSet<String> = workspace_members().collect();
    let listed: BTreeSet<String> = ARROWS.iter().map(|(folder, _)| (*folder).to_owned()).collect();
    for folder in members.symmetric_difference(&listed) {
        writeln!(wrong, "{folder} is not both a crate and listed here").unwrap();
    }
    none(&wrong);
}

#[test]
fn the_state_machine_is_pure() {
    let mut wrong = String::new();
    for path in tracked(|path| path.ends_with(".rs") && PURE.iter().any(|folder| path.starts_with(folder))) {
        for (number, line) in code_lines(&path) {
            for word in IMPURE.iter().filter(|word| has_word(&line, word)) {
                writeln!(wrong, "{path}:{number} names {word}").unwrap();
            }
        }
    }
    none(&wrong);
}

#[test]
fn file_names_are_not_vague() {
    let empty = |path: &String| {
        Path::new(path).components().any(|part| {
            let name = part.as_os_str().to_string_lossy();
            let stem = name.split('.').next().unwrap_or_default();
            EMPTY_NAMES.contains(&stem)
        })
    };
    none(&tracked(|_| true).into_iter().filter(empty).collect::<Vec<_>>().join("\n"));
}

#[test]
fn files_stay_within_the_line_limit() {
    let mut wrong = String::new();
    for path in tracked(|path| path.ends_with(".rs")) {
        let lines = read(&path).lines().filter(|line| !line.is_empty()).count();
        if lines > LINES_MAX {
            writeln!(wrong, "{path} has {lines} lines that are not blank; split it by topic").unwrap();
        }
    }
    none(&wrong);
}

#[test]
fn every_problem_has_its_page() {
    let codes: BTreeSet<String> = read("api/src/code.rs").lines().filter_map(problem_code).collect();
    assert!(codes.len() > 60, "codes are no longer found in api/src/code.rs");
    let folder = "docs/reference/errors/";
    let pages: BTreeSet<String> = tracked(|path| path.starts_with(folder) && path.ends_with(".md"))
        .into_iter()
        .map(|path| path[folder.len()..path.len() - 3].to_owned())
        .filter(|name| name != "README")
        .collect();
    let mut wrong = String::new();
    for code in codes.difference(&pages) {
        writeln!(wrong, "no page: {folder}{code}.md").unwrap();
    }
    for page in pages.difference(&codes) {
        writeln!(wrong, "a page of no problem: {folder}{page}.md").unwrap();
    }
    none(&wrong);
}

#[test]
fn links_resolve() {
    let mut wrong = String::new();
    for path in tracked(|path| path.ends_with(".md")) {
        let folder = root().join(&path).parent().unwrap().to_owned();
        for link in links(&read(&path)) {
            let target = link.split('#').next().unwrap_or_default();
            let local = !target.is_empty() && !target.contains("://") && !target.starts_with("mailto:");
            if local && !folder.join(target).exists() {
                writeln!(wrong, "{path} links to {target}").unwrap();
            }
        }
    }
    none(&wrong);
}

/// Checks that each Rust example in the manual appears, apart from indentation, in a program that compiles.
#[test]
fn rust_snippets_in_the_docs_come_from_compiled_code() {
    let lines = |text: &str| text.lines().map(|line| line.trim().to_owned()).collect::<Vec<_>>();
    let programs: Vec<Vec<String>> = tracked(|path| path.starts_with("clients/rust/examples/"))
        .iter()
        .map(|path| lines(&read(path)))
        .collect();
    let mut wrong = String::new();
    for path in tracked(|path| path.starts_with("docs/recipes/") || path == "clients/rust/README.md") {
        for block in read(&path).split("```rust\n").skip(1) {
            let documented = lines(block.split("```").next().unwrap_or_default());
            if !programs
                .iter()
                .any(|program| program.windows(documented.len()).any(|part| part == documented))
            {
                writeln!(wrong, "{path}: in no program of clients/rust/examples:\n{}", documented.join("\n"))
                    .unwrap();
            }
        }
    }
    none(&wrong);
}

/// Checks that the golden files and tests cited in `docs/internals/guarantee-tests.md` exist.
#[test]
fn every_guarantee_cites_existing_tests() {
    let page = "docs/internals/guarantee-tests.md";
    let folders = ["recipes/testdata", "core/store/testdata", "server/process/testdata"];
    let sources: Vec<(String, String)> =
        tracked(|path| path.ends_with(".rs")).into_iter().map(|path| (path.clone(), read(&path))).collect();
    let is_test = |module: &str, name: &str| {
        let of_module = |path: &str| {
            Path::new(path)
                .components()
                .any(|part| part.as_os_str().to_string_lossy().trim_end_matches(".rs") == module)
        };
        sources.iter().any(|(path, text)| of_module(path) && text.contains(&format!("fn {name}(")))
    };
    let mut wrong = String::new();
    let mut documented = 0;
    let text = read(page);
    let (_, rules) = text.split_once("\n## Rules\n").expect("the page has rules");
    for row in rules.lines().filter(|line| line.starts_with("| ")) {
        let Some(named) = row.split('|').nth(2) else { continue };
        let before = documented;
        for span in named.split('`').skip(1).step_by(2) {
            let there = match span.split_once("::") {
                Some((module, name)) => is_test(module, name),
                None if span.ends_with(".txt") => {
                    folders.iter().any(|folder| root().join(folder).join(span).exists())
                }
                None => continue,
            };
            documented += 1;
            if !there {
                writeln!(wrong, "{page} names {span}, which is not there").unwrap();
            }
        }
        if documented == before && !named.contains("---") && !named.ends_with(" by ") {
            writeln!(wrong, "nothing shows {row}").unwrap();
        }
    }
    assert!(documented > 150, "rows are no longer found in {page}");
    // Every rule ID that a checker prints, such as `C1: …`, must be defined on that page.
    for (path, text) in sources.iter().filter(|(path, _)| path.starts_with("tests/")) {
        for id in text.split('"').filter_map(rule).filter(|id| !rules.contains(&format!("**{id}**"))) {
            writeln!(wrong, "{path} prints {id}, and {page} does not say what that is").unwrap();
        }
    }
    none(&wrong);
}

#[test]
fn no_ignored_test_or_placeholder_macro_is_committed() {
    // The strings are split so that this file does not match itself.
    let words = [
        concat!("#[", "ignore"),
        concat!("todo", "!("),
        concat!("unimplemented", "!("),
        concat!("dbg", "!("),
    ];
    // `tests/slow` runs the tests with this mark.
    let slow_tier = concat!("#[", "ignore = \"slow tier: ");
    let mut wrong = String::new();
    for path in tracked(|path| path.ends_with(".rs")) {
        for (number, line) in code_lines(&path) {
            for word in words.iter().filter(|word| line.contains(**word) && !line.contains(slow_tier)) {
                writeln!(wrong, "{path}:{number} has {word}").unwrap();
            }
        }
    }
    none(&wrong);
}

#[test]
fn no_file_contains_paths_of_the_development_machine() {
    let words = [
        concat!("/", "work/"),
        concat!("/", "root/"),
        concat!("/", "home/"),
        concat!("crates", ".io"),
        concat!("py", "pi.org"),
        concat!("pythonhosted", ".org"),
        concat!("npm", "js.org"),
        concat!("npm", "js.com"),
        concat!("proxy.golang", ".org"),
    ];
    let mut wrong = String::new();
    for path in tracked(|path| !path.ends_with("Cargo.lock")) {
        let bytes = std::fs::read(root().join(&path)).unwrap();
        for (number, line) in String::from_utf8_lossy(&bytes).lines().enumerate() {
            for word in words.iter().filter(|word| line.contains(**word)) {
                writeln!(wrong, "{path}:{} names {word}", number + 1).unwrap();
            }
        }
    }
    none(&wrong);
}

#[test]
fn every_crate_inherits_the_workspace_lints_and_versions() {
    let mut wrong = String::new();
    for folder in workspace_members() {
        let manifest = read(&format!("{folder}/Cargo.toml"));
        if !manifest.contains("[lints]\nworkspace = true") {
            writeln!(wrong, "{folder} does not take the lints of the workspace").unwrap();
        }
        for (name, line) in dependency_lines(&manifest) {
            if !line.contains("workspace = true") {
                writeln!(wrong, "{folder} gives a version of its own to {name}").unwrap();
            }
        }
    }
    none(&wrong);
}

/// The folders of the workspace's crates. The API compatibility check is a separate workspace.
fn workspace_members() -> impl Iterator<Item = String> {
    manifests().into_iter().filter(|folder| !folder.is_empty())
}

/// `lock_held` of the row `LockHeld "lock_held" 409 …`.
fn problem_code(line: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    let text = words.nth(1)?;
    let status = words.next()?;
    let code = text.strip_prefix('"')?.strip_suffix('"')?;
    (status.len() == 3 && status.bytes().all(|b| b.is_ascii_digit())).then(|| code.to_owned())
}

/// `C1` of `C1: not deleted`.
fn rule(text: &str) -> Option<&str> {
    let (id, _) = text.split_once(": ")?;
    let number = id.strip_prefix(|c: char| c.is_ascii_uppercase())?;
    (!number.is_empty() && number.bytes().all(|b| b.is_ascii_digit())).then_some(id)
}

/// Targets of `[text](target)`, outside of code.
fn links(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut fenced = false;
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            fenced = !fenced;
        }
        if fenced {
            continue;
        }
        // Every second part lies between backticks.
        for part in line.split('`').step_by(2) {
            let targets = part.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
            found.extend(targets.map(|(target, _)| target.trim().to_owned()));
        }
    }
    found
}

#[test]
fn tidy_parsers_detect_violations() {
    assert!(has_word("use std::fs;", "std::fs"));
    assert!(has_word("a: Instant,", "Instant"));
    assert!(!has_word("InstantLike", "Instant"));
    assert!(!has_word("brand::x", "rand::"));
    assert_eq!(links("[a](b.md#c) `[x](y)` [d](e)"), ["b.md#c", "e"]);
    assert_eq!(problem_code("    LockHeld \"lock_held\" 409 AfterChange").as_deref(), Some("lock_held"));
    assert_eq!(dependency_name("serde.workspace = true").as_deref(), Some("serde"));
    assert_eq!((rule("C10: torn"), rule("C: torn"), rule("c1: torn")), (Some("C10"), None, None));
}
