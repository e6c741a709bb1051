//! Reads the repository for the checks: tracked files, manifests and lines of code.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Fails the test with the collected violations, if there are any.
pub fn none(wrong: &str) {
    assert!(wrong.is_empty(), "\n{wrong}");
}

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

pub fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Tracked files that still exist, relative to the root, with `/` between the parts.
pub fn tracked(wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let mut files = listed_by_git().unwrap_or_else(|| walk(""));
    files.retain(|path| wanted(path) && root().join(path).is_file());
    assert!(!files.is_empty(), "no file was judged");
    files
}

/// Returns `None` if git is not installed or the tree is not a clone, for example an unpacked source archive.
fn listed_by_git() -> Option<Vec<String>> {
    let listed = Command::new("git").arg("-C").arg(root()).args(["ls-files", "-z"]).output().ok()?;
    let names = String::from_utf8(listed.stdout).expect("names are UTF-8");
    (listed.status.success() && !names.is_empty())
        .then(|| names.split_terminator('\0').map(str::to_owned).collect())
}

/// Every file below `folder` (empty, or ending in `/`), except for build output and the data of a server that ran here.
fn walk(folder: &str) -> Vec<String> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(root().join(folder)).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().expect("names are UTF-8");
        if [".git", "target", "coracle-data", "coracle-dev"].contains(&name.as_str()) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            files.extend(walk(&format!("{folder}{name}/")));
        } else {
            files.push(format!("{folder}{name}"));
        }
    }
    files
}

#[test]
fn without_git_the_same_files_are_checked() {
    let walked = walk("");
    let missed: Vec<String> = tracked(|_| true).into_iter().filter(|path| !walked.contains(path)).collect();
    assert!(missed.is_empty(), "{missed:?}");
    assert!(walked.iter().any(|path| path == "tests/tidy/tree.rs"));
    assert!(!walked.iter().any(|path| path.starts_with("target/")));
}

/// Folders with a `Cargo.toml`; the root's is empty.
pub fn manifests() -> Vec<String> {
    tracked(|path| path.ends_with("Cargo.toml"))
        .into_iter()
        .map(|path| path.trim_end_matches("Cargo.toml").trim_end_matches('/').to_owned())
        .collect()
}

/// Names of a crate's dependencies, with the section each is in.
pub fn dependencies(folder: &str) -> Vec<(String, String)> {
    let manifest = read(&format!("{folder}/Cargo.toml"));
    let mut section = String::new();
    let mut found = Vec::new();
    for line in manifest.lines() {
        if let Some(name) = line.strip_prefix('[') {
            name.trim_end_matches(']').clone_into(&mut section);
        } else if let Some(name) = dependency_name(line)
            && section.ends_with("dependencies")
        {
            found.push((name, section.clone()));
        }
    }
    found
}

pub fn dependency_lines(manifest: &str) -> Vec<(String, &str)> {
    let mut inside = false;
    let mut found = Vec::new();
    for line in manifest.lines() {
        if line.starts_with('[') {
            inside = line.ends_with("dependencies]");
        } else if inside && let Some(name) = dependency_name(line) {
            found.push((name, line));
        }
    }
    found
}

/// `serde` of `serde.workspace = true` and of `serde = { … }`.
pub fn dependency_name(line: &str) -> Option<String> {
    let (name, _) = line.split_once('=')?;
    let name = name.trim().trim_end_matches(".workspace");
    (!name.is_empty() && !name.starts_with('#')).then(|| name.to_owned())
}

/// Lines with their numbers from 1, without comments.
pub fn code_lines(path: &str) -> Vec<(usize, String)> {
    let uncommented =
        |(number, line): (usize, &str)| (number + 1, line.split("//").next().unwrap().to_owned());
    read(path).lines().enumerate().map(uncommented).collect()
}

/// Whether `line` has `word` with no letter, digit or `_` directly before it or, if it ends in one, after it.
pub fn has_word(line: &str, word: &str) -> bool {
    let joins = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let after = &line[at + word.len()..];
        let open_end = word.ends_with(joins) && after.starts_with(joins);
        !line[..at].ends_with(joins) && !open_end
    })
}
