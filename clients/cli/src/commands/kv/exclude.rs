//! Decides which paths `kv import` skips by name: version control metadata, and matches of `--exclude`.

use std::path::Path;

use glob::{MatchOptions, Pattern};

/// Git (a file, in a worktree or submodule), Mercurial, Subversion, Bazaar, Darcs, Jujutsu, Sapling, Pijul and Fossil.
const VERSION_CONTROL: [&str; 10] =
    [".git", ".hg", ".svn", ".bzr", "_darcs", ".jj", ".sl", ".pijul", ".fslckout", "_FOSSIL_"];

#[derive(Debug, Default, clap::Args)]
pub struct ImportFilter {
    /// Pattern of files and directories to skip, such as '*.bak' or 'secrets/'; can be repeated
    #[arg(long, value_name = "PATTERN", value_parser = ExcludePattern::parse)]
    exclude: Vec<ExcludePattern>,
    /// Also import version control metadata, such as .git, which may contain credentials
    #[arg(long)]
    include_vcs: bool,
}

#[derive(Debug, Clone)]
struct ExcludePattern {
    pattern: Pattern,
    /// It contains a `/` before its end, so it matches the whole relative path and not a name at any depth.
    is_anchored: bool,
    is_for_directories: bool,
}

impl ExcludePattern {
    fn parse(text: &str) -> Result<Self, String> {
        let path = text.trim_end_matches('/');
        let relative = path.trim_start_matches("./").trim_start_matches('/');
        Ok(Self {
            pattern: Pattern::new(relative).map_err(|error| error.to_string())?,
            is_anchored: path.contains('/'),
            is_for_directories: path != text,
        })
    }

    fn matches(&self, relative: &Path, is_directory: bool) -> bool {
        let subject = if self.is_anchored { Some(relative.as_os_str()) } else { relative.file_name() };
        let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
        (is_directory || !self.is_for_directories)
            && subject.is_some_and(|it| self.pattern.matches_with(&it.to_string_lossy(), options))
    }
}

impl ImportFilter {
    /// The reason to skip this path below `top`, if it or one of its parent directories is left out.
    pub fn skip_reason(&self, top: &Path, relative: &Path) -> Option<&'static str> {
        relative.ancestors().find_map(|path| {
            let name = path.file_name()?;
            let is_vcs = VERSION_CONTROL.iter().any(|known| name == *known)
                || (name == "CVS" && top.join(path).join("Root").is_file());
            if is_vcs && !self.include_vcs {
                return Some("version control metadata (--include-vcs imports it)");
            }
            // The path of a key may not exist.
            let is_directory =
                || path != relative || path.to_string_lossy().ends_with('/') || top.join(path).is_dir();
            let is_excluded =
                self.exclude.iter().any(|it| it.matches(path.components().as_path(), is_directory()));
            is_excluded.then_some("it matches --exclude")
        })
    }
}
