//! Compares the public API of the published crates in two source trees. Start it with `tests/api-compat/run`.
//!
//! Both trees are documented by the same rustdoc against the same compiled dependencies, so every
//! difference comes from Coracle's own source.

mod compare;
mod dependencies;
mod rustdoc;
mod surface;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use serde_json::Value;

use dependencies::Dependencies;
use rustdoc::{Library, Source};
use surface::Surface;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The checked packages, each after those it depends on.
const PACKAGES: [&str; 3] = ["coracle-api", "coracle-tls", "coracle-client"];
/// The package that is checked a second time, with this feature enabled.
const FEATURE: (&str, &str) = ("coracle-api", "schema");

fn main() -> ExitCode {
    match check() {
        Ok(findings) if findings.is_empty() => {
            println!("The public API is source compatible with the release.");
            ExitCode::SUCCESS
        }
        Ok(findings) => {
            for finding in &findings {
                eprintln!("error: {finding}\n");
            }
            eprintln!(
                "API compatibility errors: {}. See docs/internals/adr/0032-released-types-keep-their-shape.md.",
                findings.len()
            );
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("error: the API compatibility check could not run: {error}");
            ExitCode::from(2)
        }
    }
}

fn check() -> Result<BTreeSet<String>> {
    let arguments: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let [release_tree, current_tree, artifacts, output] = &arguments[..] else {
        return Err("usage: api-compat RELEASE_TREE CURRENT_TREE CARGO_BUILD_JSON OUTPUT_DIRECTORY".into());
    };
    let dependencies = Dependencies::load(artifacts)?;
    let release = document(release_tree, &dependencies, &output.join("release")).map_err(|error| {
        format!(
            "cannot document the release: {error}\n\
             The release is compiled against today's dependencies. If it needs one that was removed, keep that as a \
             dev-dependency of coracle-client. If an upgrade broke its private code, patch the extracted copy in \
             tests/api-compat/run."
        )
    })?;
    let current = document(current_tree, &dependencies, &output.join("current"))?;

    let release_lock = std::fs::read_to_string(release_tree.join("Cargo.lock"))?;
    let mut findings = BTreeSet::new();
    for (release, current) in release.iter().zip(&current) {
        let released = Surface::new(release, None)?;
        let names: Vec<&str> = release.iter().map(|library| library.label.as_str()).collect();
        println!("Comparing {} released items of {}", released.items.len(), names.join(", "));
        findings.extend(compare::findings(&released, &Surface::new(current, Some(&released))?));
        findings.extend(dependencies::incompatible(&released, &dependencies.versions, &release_lock));
    }
    Ok(findings)
}

/// Documents the packages of `tree` in two groups: all without features, and the one with [`FEATURE`].
fn document(tree: &Path, dependencies: &Dependencies, output: &Path) -> Result<[Vec<Library>; 2]> {
    let metadata = metadata(tree, &["--no-deps"])?;
    let mut externs: BTreeMap<String, PathBuf> = dependencies.files.clone();
    let mut plain = Vec::new();
    let mut with_feature = Vec::new();
    for name in PACKAGES {
        let package = list(&metadata["packages"]).iter().find(|package| package["name"] == name);
        let package = package.ok_or(format!("{} has no package {name}", tree.display()))?;
        let library = list(&package["targets"]).iter().find(|target| target["kind"][0] == "lib");
        let library = library.ok_or(format!("{name} has no library"))?;
        let source = Source {
            name: text(&library["name"]),
            root: Path::new(text(&library["src_path"])),
            edition: text(&library["edition"]),
            feature: None,
            externs: &externs,
            search_path: &dependencies.directories,
            output,
        };
        plain.push(source.document()?);
        if name == FEATURE.0 {
            if package["features"].get(FEATURE.1).is_none() {
                return Err(format!("{name} has no feature `{}`: restore it", FEATURE.1).into());
            }
            with_feature.push(Source { feature: Some(FEATURE.1), ..source }.document()?);
        }
        if Some(&name) != PACKAGES.last() {
            let compiled = source.compile()?;
            externs.insert(source.name.to_owned(), compiled);
        }
    }
    Ok([plain, with_feature])
}

fn metadata(directory: &Path, arguments: &[&str]) -> Result<Value> {
    let mut cargo = Command::new("cargo");
    cargo.current_dir(directory).args(["metadata", "--format-version=1"]).args(arguments);
    Ok(serde_json::from_str(&run(&mut cargo)?)?)
}

/// Returns the standard output of a command that succeeds.
fn run(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("cannot start {program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program} failed:\n{}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
