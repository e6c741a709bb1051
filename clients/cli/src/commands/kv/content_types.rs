//! Stores the content types of exported keys in a sidecar file. Only types that differ from the one inferred from
//! the value are stored.
//!
//! Each directory has its own sidecar file, so that any subdirectory of an export can be imported.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::support::bytes_arg::{bytes, readable};
use crate::support::exit::Failure;
use crate::support::input;

/// The name of the sidecar file. Names that start with `..` are never imported as keys.
pub const FILE: &str = "..content-types.json";

/// The contents of one sidecar file: content types by file name.
pub type ContentTypesByName = BTreeMap<String, String>;

/// The sidecar files that have been loaded, by path.
#[derive(Debug, Default)]
pub struct ContentTypes(pub BTreeMap<PathBuf, ContentTypesByName>);

impl ContentTypes {
    pub fn lookup(&mut self, file: &Path) -> Result<Option<String>, Failure> {
        Ok(self.load_for(file)?.get(&name(file)).cloned())
    }

    pub fn set(&mut self, file: &Path, content_type: Option<String>) -> Result<(), Failure> {
        let listed = self.load_for(file)?;
        match content_type {
            Some(content_type) => listed.insert(name(file), content_type),
            None => listed.remove(&name(file)),
        };
        Ok(())
    }

    fn load_for(&mut self, file: &Path) -> Result<&mut ContentTypesByName, Failure> {
        let path = file.with_file_name(FILE);
        if !self.0.contains_key(&path) && path.is_file() {
            let what = format!("a list of content types in {}", path.display());
            self.0.insert(path.clone(), input::json(&input::read(&path)?, &what)?);
        }
        Ok(self.0.entry(path).or_default())
    }
}

fn name(file: &Path) -> String {
    readable(bytes(file.file_name().unwrap_or_default()))
}
