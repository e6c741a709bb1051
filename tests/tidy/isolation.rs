//! Checks that code has no hidden inputs: no source file of another crate, and no variable of another program.

use std::fmt::Write as _;
use std::path::{Component, Path, PathBuf};

use crate::tree::{code_lines, manifests, none, tracked};

/// The variables that the system or Cargo defines, and that tests may read.
const STANDARD_VARIABLES: &[&str] =
    &["PATH", "HOME", "TMPDIR", "XDG_CACHE_HOME", "OUT_DIR", "CARGO_TARGET_DIR"];

/// The functions that read a variable.
const READERS: &[&str] = &["env::var", "variables::read"];

/// A file that is included by its path is a dependency that the layering test cannot see.
#[test]
fn no_module_is_included_from_another_crate() {
    let crates = manifests();
    let crate_of =
        |file: &Path| crates.iter().filter(|folder| file.starts_with(folder)).max_by_key(|it| it.len());

    let mut wrong = String::new();
    for path in tracked(|path| path.ends_with(".rs")) {
        for (number, line) in code_lines(&path) {
            let Some(included) = included_file(&path, &line) else { continue };
            if crate_of(&included) != crate_of(Path::new(&path)) {
                writeln!(wrong, "{path}:{number} includes {}; move it to tests/support", included.display())
                    .unwrap();
            }
        }
    }
    none(&wrong);
}

/// The Rust file that `line` of the file `path` includes, relative to the repository's root.
fn included_file(path: &str, line: &str) -> Option<PathBuf> {
    let line = line.trim();
    let opening = if line.starts_with("#[") { "path = \"" } else { "include!(\"" };
    let (_, rest) = line.split_once(opening)?;
    let target = rest.split('"').next().filter(|target| target.ends_with(".rs"))?;

    let mut file = Path::new(path).parent()?.to_owned();
    for component in Path::new(target).components() {
        if component == Component::ParentDir {
            file.pop();
        } else {
            file.push(component);
        }
    }
    Some(file)
}

#[test]
fn tests_read_only_coracle_variables() {
    let mut wrong = String::new();
    for path in tracked(|path| path.ends_with(".rs") && !path.starts_with("tests/tidy/")) {
        let is_test_file = path.contains("tests/") || path.ends_with("tests.rs");
        let lines =
            code_lines(&path).into_iter().skip_while(|(_, line)| !is_test_file && line != "mod tests {");
        for (number, line) in lines {
            let Some(name) = variable_read(&line) else { continue };
            if !name.starts_with("CORACLE_") && !STANDARD_VARIABLES.contains(&name) {
                writeln!(wrong, "{path}:{number} reads {name}; start its name with CORACLE_, or list it in STANDARD_VARIABLES").unwrap();
            }
        }
    }
    none(&wrong);
}

/// The variable that `line` reads, if it names one with a literal.
fn variable_read(line: &str) -> Option<&str> {
    let (_, call) = READERS.iter().find_map(|reader| line.split_once(reader))?;
    let (_, arguments) = call.split_once('(')?;
    arguments.strip_prefix('"')?.split('"').next()
}

#[test]
fn included_files_and_variables_are_found() {
    for form in ["#[path = FILE]", "#[cfg_attr(test, path = FILE)]", "include!(FILE);"] {
        let line = form.replace("FILE", "\"../../store/src/a.rs\"");
        assert_eq!(
            included_file("core/raft/src/lib.rs", &line),
            Some("core/store/src/a.rs".into()),
            "{line}"
        );
    }

    assert_eq!(variable_read("if std::env::var_os(\"ETCD\").is_some() {"), Some("ETCD"));
    assert_eq!(variable_read("variables::read::<u64>(\"SEED\")"), Some("SEED"));
    assert_eq!(variable_read("std::env::var(NAME).expect(\"it is set\")"), None);
}
