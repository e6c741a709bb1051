//! Finds the commit that `coracle --version` reports, and passes it to the compiler as `BUILD_COMMIT`.
//!
//! `CORACLE_COMMIT` takes precedence, for builds from a source archive or in a container. Otherwise the commit is read
//! from the repository. Uncommitted changes are not detected.

#[path = "build/commit.rs"]
mod commit;

use std::env;
use std::path::Path;

fn main() {
    println!("cargo::rerun-if-env-changed=CORACLE_COMMIT");

    let given = env::var("CORACLE_COMMIT").unwrap_or_default();
    let commit = if given.trim().is_empty() {
        let package = env::var_os("CARGO_MANIFEST_DIR").expect("Cargo sets it");
        let head = commit::Head::of_package(Path::new(&package));
        for path in &head.inputs {
            println!("cargo::rerun-if-changed={}", path.display());
        }
        head.commit
    } else {
        let commit = commit::abbreviate(&given);
        if commit.is_none() {
            println!(
                "cargo::warning=ignoring CORACLE_COMMIT={given:?}: expected at least 7 hexadecimal digits"
            );
        }
        commit
    };

    println!("cargo::rustc-env=BUILD_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}
