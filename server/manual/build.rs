//! Lists the pages of the manual, the client guides and the files of the web console for embedding.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let root = Path::new(&env::var("CARGO_MANIFEST_DIR").map_err(io::Error::other)?).join("../..");
    let mut pages = named_files(&root.join("docs"))?;
    for language in ["go", "java", "python", "rust", "typescript"] {
        let name = format!("clients/{language}/README.md");
        pages.push((name.clone(), root.join(name)));
    }
    let pages =
        pages.into_iter().filter_map(|(name, file)| Some((name.strip_suffix(".md")?.to_owned(), file)));
    embed("pages.rs", "include_str", pages.collect())?;
    embed("console.rs", "include_bytes", named_files(&root.join("clients/console/src"))?)
}

/// Writes the file `output` with a slice of names and contents.
fn embed(output: &str, include: &str, files: Vec<(String, PathBuf)>) -> io::Result<()> {
    let mut list = String::from("&[\n");
    for (name, file) in files {
        let _ = writeln!(list, "({name:?}, {include}!({:?})),", file.display().to_string());
    }
    list.push(']');
    fs::write(Path::new(&env::var("OUT_DIR").map_err(io::Error::other)?).join(output), list)
}

/// Returns the files of a folder in order, each with its path within the folder.
fn named_files(folder: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    println!("cargo::rerun-if-changed={}", folder.display());
    let mut files = Vec::new();
    collect(folder, &mut files).map_err(|error| {
        io::Error::other(format!(
            "cannot embed a folder of the source tree: {error} folder={}",
            folder.display()
        ))
    })?;
    files.sort();
    Ok(files
        .into_iter()
        .filter_map(|file| Some((file.strip_prefix(folder).ok()?.display().to_string(), file)))
        .collect())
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
