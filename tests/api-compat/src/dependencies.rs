//! Finds the third-party dependencies that Cargo has already compiled for the workspace.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::surface::Surface;
use crate::{PACKAGES, Result, list, metadata, run, text};

/// The direct dependencies of the checked packages, by crate name.
#[derive(Default)]
pub struct Dependencies {
    pub files: BTreeMap<String, PathBuf>,
    pub versions: BTreeMap<String, String>,
    /// Where rustc finds indirect dependencies. Each crate has its own directory.
    pub directories: Vec<PathBuf>,
}

impl Dependencies {
    /// `artifacts` holds the JSON messages of a `cargo build` of the workspace in the current directory.
    pub fn load(artifacts: &Path) -> Result<Self> {
        let mut files = BTreeMap::new();
        for line in std::fs::read_to_string(artifacts)?.lines() {
            let message: Value = serde_json::from_str(line)?;
            if message["reason"] == "compiler-artifact" && message["target"]["kind"][0] != "custom-build" {
                files.insert(
                    text(&message["package_id"]).to_owned(),
                    PathBuf::from(text(&message["filenames"][0])),
                );
            }
        }
        let host = run(Command::new("rustc").args(["--print", "host-tuple"]))?;
        let metadata = metadata(Path::new("."), &["--locked", "--filter-platform", host.trim()])?;
        let packages: BTreeMap<&str, &Value> =
            list(&metadata["packages"]).iter().map(|package| (text(&package["id"]), package)).collect();
        let is_checked = |id: &Value| PACKAGES.contains(&text(&packages[text(id)]["name"]));

        let directories = files.values().map(|file| file.with_file_name("")).collect();
        let mut found = Self { directories, ..Self::default() };
        let nodes = list(&metadata["resolve"]["nodes"]).iter().filter(|node| is_checked(&node["id"]));
        for dependency in nodes.flat_map(|node| list(&node["deps"])).filter(|it| !is_checked(&it["pkg"])) {
            let name = text(&dependency["name"]);
            let id = text(&dependency["pkg"]);
            // Only the client's dev-dependencies are compiled.
            let Some(file) = files.get(id) else { continue };
            found.files.insert(name.to_owned(), file.clone());
            found.versions.insert(name.to_owned(), text(&packages[id]["version"]).to_owned());
        }
        Ok(found)
    }
}

/// Reports dependencies whose types are part of the released API and whose major version has changed.
/// Comparing signatures cannot show this, because both trees are compiled against today's versions.
pub fn incompatible(
    released: &Surface,
    versions: &BTreeMap<String, String>,
    release_lock: &str,
) -> Vec<String> {
    let lock = release_lock.replace('-', "_");
    let mut findings = Vec::new();
    for (name, version) in versions {
        let major = version.split('.').take(if version.starts_with("0.") { 2 } else { 1 });
        let major = major.collect::<Vec<_>>().join(".");
        if released.mentions_crate(name)
            && !lock.contains(&format!("name = \"{name}\"\nversion = \"{major}."))
        {
            findings.push(format!(
                "the released API uses types of `{name}`, and {version} is not compatible with the release's version\n  \
                 fix: keep the major version that the release uses"
            ));
        }
    }
    findings
}
