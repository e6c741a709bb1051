//! Normalizes paths that no shell has expanded, such as those in files, in systemd units, or after `--flag=`.

use std::path::PathBuf;

use super::layers::unquote;

const QUOTES: [char; 7] = ['"', '\'', '“', '”', '„', '‘', '’'];

/// Strips surrounding quotes and whitespace, and expands `~` to the home directory.
///
/// A path that exists as written is used unchanged, because there may be data in a directory named `~`.
///
/// # Errors
/// The path is empty, or contains syntax that only a shell understands.
pub fn path(written: PathBuf) -> Result<PathBuf, String> {
    match written.to_str() {
        Some(text) if !written.exists() => normalize(text),
        _ => Ok(written),
    }
}

pub(super) fn normalize(text: &str) -> Result<PathBuf, String> {
    let text = unquote(text);
    let wrong = if text.is_empty() {
        "the path is empty"
    } else if text.starts_with(QUOTES) || text.ends_with(QUOTES) {
        "write the path without quotes"
    } else if text.starts_with('$') || ["${", "$(", "/$"].iter().any(|variable| text.contains(variable)) {
        "variables are not expanded here: write the full path, or ~ for the home directory"
    } else if text.contains(" # ") || text.contains(char::is_control) {
        "write only the path, without a comment, tab or second line"
    } else if text.starts_with("--") {
        "expected a path, found a flag"
    } else if let Some(rest) = text.strip_prefix('~') {
        let is_own = rest.is_empty() || rest.starts_with('/');
        match std::env::home_dir().filter(|identity| is_own && identity.is_absolute()) {
            Some(identity) => return Ok(identity.join(rest.trim_start_matches('/'))),
            None => "cannot determine that home directory: write the full path",
        }
    } else {
        return Ok(text.into());
    };
    Err(wrong.to_owned())
}
