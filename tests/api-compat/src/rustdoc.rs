//! Produces and reads rustdoc's JSON description of a library.
//!
//! The JSON output is unstable and needs `RUSTC_BOOTSTRAP`. Rustdoc runs without Cargo, because that variable
//! would make Cargo rerun build scripts and recompile the workspace's dependencies.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use public_api::PublicApi;
use rustdoc_types::{Crate, FORMAT_VERSION};

use crate::{Result, run};

/// A library's source and how to compile it.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub name: &'a str,
    pub root: &'a Path,
    pub edition: &'a str,
    pub feature: Option<&'a str>,
    pub externs: &'a BTreeMap<String, PathBuf>,
    pub search_path: &'a [PathBuf],
    pub output: &'a Path,
}

/// A documented library.
pub struct Library {
    pub label: String,
    pub json: Crate,
    /// The items of `json` that other crates can name, with rendered signatures.
    pub api: PublicApi,
}

impl Source<'_> {
    pub fn document(&self) -> Result<Library> {
        let mut rustdoc = self.command("rustdoc")?;
        // Superseded items are hidden, and released programs still use them.
        rustdoc.arg("--document-hidden-items");
        run(rustdoc.env("RUSTC_BOOTSTRAP", "1").args(["-Zunstable-options", "--output-format=json"]))?;
        let path = self.output.join(format!("{}.json", self.name));
        Ok(Library {
            label: self
                .feature
                .map_or(self.name.to_owned(), |feature| format!("{} with `{feature}`", self.name)),
            json: parse(&std::fs::read_to_string(&path)?)?,
            api: public_api::Builder::from_rustdoc_json(path).omit_blanket_impls(true).build()?,
        })
    }

    /// Compiles the metadata that dependent libraries need, and returns its path.
    pub fn compile(&self) -> Result<PathBuf> {
        run(self.command("rustc")?.arg("--emit=metadata"))?;
        Ok(self.output.join(format!("lib{}.rmeta", self.name)))
    }

    fn command(&self, program: &str) -> Result<Command> {
        std::fs::create_dir_all(self.output)?;
        let mut command = Command::new(program);
        command.arg(self.root).args(["--crate-type=lib", "--cap-lints=allow", "--crate-name", self.name]);
        command.args(["--edition", self.edition, "--out-dir"]).arg(self.output);
        command.args(self.search_path.iter().map(|folder| format!("-Ldependency={}", folder.display())));
        command.arg(format!("-Ldependency={}", self.output.display()));
        command.env("CARGO_PKG_VERSION", "0.0.0");
        command.args(self.feature.map(|feature| format!("--cfg=feature=\"{feature}\"")));
        command.args(self.externs.iter().map(|(name, file)| format!("--extern={name}={}", file.display())));
        Ok(command)
    }
}

/// Rejects other format versions even if they would parse, since a field may have changed its meaning.
pub fn parse(json: &str) -> Result<Crate> {
    let (_, rest) =
        json.rsplit_once("\"format_version\":").ok_or("rustdoc's output has no format version")?;
    let version: String = rest.chars().take_while(char::is_ascii_digit).collect();
    if version != FORMAT_VERSION.to_string() {
        return Err(format!(
            "this rustdoc writes JSON format {version}, but the check reads format {FORMAT_VERSION}. Use Rust {}, \
             or update public-api and rustdoc-types in tests/api-compat/Cargo.toml",
            env!("CARGO_PKG_RUST_VERSION")
        )
        .into());
    }
    Ok(serde_json::from_str(json)?)
}
