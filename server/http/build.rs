//! Embeds the manual in `docs/` and the web console in `clients/console/src/` in the binary, so that every node can
//! serve them.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    embed("docs", "pages.rs", "include_str", |path| path.strip_suffix(".md"))?;
    embed("clients/console/src", "console.rs", "include_bytes", |path| Some(path))
}

/// Writes the file `output` with a slice of names and contents. `name_of` maps a path within `folder` to its name, or to
/// `None` for a file that is not embedded.
fn embed(folder: &str, output: &str, include: &str, name_of: fn(&str) -> Option<&str>) -> io::Result<()> {
    let root = Path::new(&env::var("CARGO_MANIFEST_DIR").map_err(io::Error::other)?).join("../..");
    let folder = root.join(folder).canonicalize().map_err(|error| {
        io::Error::other(format!("cannot embed a folder of the source tree: {error} folder={folder}"))
    })?;
    println!("cargo::rerun-if-changed={}", folder.display());
    let mut files = Vec::new();
    collect(&folder, &mut files)?;
    files.sort();
    let mut list = String::from("&[\n");
    for file in files {
        let path = file.strip_prefix(&folder).map_err(io::Error::other)?.display().to_string();
        if let Some(name) = name_of(&path) {
            let _ = writeln!(list, "({name:?}, {include}!({:?})),", file.display().to_string());
        }
    }
    list.push(']');
    fs::write(Path::new(&env::var("OUT_DIR").map_err(io::Error::other)?).join(output), list)
}

/// Lists the files in `folder` and below it, except hidden ones such as an editor's swap files.
fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if entry.path().is_dir() {
            collect(&entry.path(), files)?;
        } else {
            files.push(entry.path());
        }
    }
    Ok(())
}
