//! Runs the commands in README.md, the guide and the recipes line by line, as a reader would.
//!
//! Each page gets its own node and an empty folder. The test takes the expected result of a command from its comment:
//! `409 lock_held: …` for an error response, `exit code 4`, `Ctrl-C` for a command that runs until it is interrupted,
//! and `{"revision":1,…}` for a response body. Only `sh` blocks are run.

mod page;
mod run;
mod terminal;

use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the repository").to_owned()
}

/// Runs pages, given by their paths in the repository, and reports all failures.
fn works(pages: impl IntoIterator<Item = String>) {
    let wrong: Vec<String> = pages.into_iter().filter_map(|page| run::page(&root(), &page).err()).collect();
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n\n"));
}

#[test]
fn readme() {
    works(["README.md".to_owned()]);
}

#[test]
fn quickstart() {
    works(["docs/quickstart.md".to_owned()]);
}

#[test]
fn migration() {
    works(["docs/migration/from-zookeeper-consul-redis.md".to_owned()]);
}

#[test]
fn recipes() {
    folder_works("docs/recipes");
}

#[test]
fn concepts() {
    folder_works("docs/concepts");
}

fn folder_works(path: &str) {
    let folder = std::fs::read_dir(root().join(path)).expect("a folder of the manual");
    let mut names: Vec<String> =
        folder.map(|entry| entry.expect("a name").file_name().to_string_lossy().into_owned()).collect();
    names.retain(|name| Path::new(name).extension().is_some_and(|end| end == "md"));
    names.sort();
    assert!(!names.is_empty(), "{path} has no pages");
    works(names.into_iter().map(|name| format!("{path}/{name}")));
}
