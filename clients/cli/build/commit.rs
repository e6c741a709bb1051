//! Reads the current commit from the files of a Git repository, so that a build does not need Git installed.
//!
//! `tests/program.rs` includes this module to run its tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The commit that is checked out.
#[derive(Default)]
pub struct Head {
    /// Abbreviated. `None` if the source is not in a repository, or the branch has no commit.
    pub commit: Option<String>,
    /// Files and directories that change when the commit does. All exist: Cargo would run the build script on every
    /// build for a path that does not.
    pub inputs: Vec<PathBuf>,
}

impl Head {
    /// Looks for `.git` only at the root of the workspace, two levels above `package`. A repository further up, or one
    /// that holds a vendored copy of the package, belongs to another project.
    pub fn of_package(package: &Path) -> Self {
        let mut head = Self::default();
        if package.ends_with("clients/cli") {
            head.commit = package.ancestors().nth(2).and_then(|root| head.resolve(root));
        }
        head
    }

    fn resolve(&mut self, root: &Path) -> Option<String> {
        let mut git = root.join(".git");
        if git.is_file() {
            // A linked worktree or a submodule.
            git = root.join(self.read(&git)?.strip_prefix("gitdir: ")?);
        }
        let head = self.read(&git.join("HEAD"))?;
        let Some(branch) = head.strip_prefix("ref: ") else { return abbreviate(&head) };
        // A linked worktree has its own HEAD, but shares the branches.
        let shared = self.read(&git.join("commondir")).map_or_else(|| git.clone(), |path| git.join(path));

        if shared.join("reftable").is_dir() {
            // This binary format is the one case that needs Git.
            let tables = [git.join("reftable"), shared.join("reftable")];
            self.inputs.extend(tables.into_iter().filter(|path| path.is_dir()));
            let output = Command::new("git").arg("--git-dir").arg(&git).args(["rev-parse", "HEAD"]).output();
            return abbreviate(&String::from_utf8_lossy(&output.ok()?.stdout));
        }
        let loose = shared.join(branch);
        if let Some(hash) = self.read(&loose) {
            return abbreviate(&hash);
        }
        // The branch is packed. The next commit creates its file, and does not change `packed-refs`.
        self.inputs.extend(loose.ancestors().find(|path| path.is_dir()).map(Path::to_owned));
        let packed = self.read(&shared.join("packed-refs"))?;
        let (hash, _) =
            packed.lines().filter_map(|line| line.split_once(' ')).find(|(_, name)| *name == branch)?;
        abbreviate(hash)
    }

    fn read(&mut self, path: &Path) -> Option<String> {
        let text = fs::read_to_string(path).ok()?;
        self.inputs.push(path.to_owned());
        Some(text.trim().to_owned())
    }
}

/// The first eight digits of a commit hash, or `None` if `hash` is not one.
pub fn abbreviate(hash: &str) -> Option<String> {
    let hash = hash.trim();
    let is_hash = hash.len() >= 7 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| hash[..hash.len().min(8)].to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "0123abcd0123abcd0123abcd0123abcd0123abcd\n";
    const ON_MAIN: &str = "ref: refs/heads/main\n";
    const PACKED: &str = "# pack-refs with: peeled\nffffffff refs/heads/main2\n0123abcd99 refs/heads/main\n";

    /// Creates `files`, and returns the commit and the inputs found for the package in the directory `package`.
    fn head(package: &str, files: &[(&str, &str)]) -> (Option<String>, Vec<String>) {
        let top = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = top.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let head = Head::of_package(&top.path().join(package));
        assert!(head.inputs.iter().all(|path| path.exists()), "{:?}", head.inputs);
        let relative = |path: &PathBuf| path.strip_prefix(top.path()).unwrap().display().to_string();
        (head.commit, head.inputs.iter().map(relative).collect())
    }

    #[test]
    fn reads_a_branch_or_a_detached_head() {
        let files = [(".git/HEAD", ON_MAIN), (".git/refs/heads/main", HASH), (".git/packed-refs", "")];
        let (commit, inputs) = head("clients/cli", &files);
        assert_eq!(commit.unwrap(), "0123abcd");
        assert_eq!(inputs, [".git/HEAD", ".git/refs/heads/main"]);
        assert_eq!(head("clients/cli", &[(".git/HEAD", HASH)]).0.unwrap(), "0123abcd");
    }

    #[test]
    fn reads_a_packed_branch_and_watches_for_its_next_commit() {
        let files = [(".git/HEAD", ON_MAIN), (".git/refs/heads/other", ""), (".git/packed-refs", PACKED)];
        let (commit, inputs) = head("clients/cli", &files);
        assert_eq!(commit.unwrap(), "0123abcd");
        assert_eq!(inputs, [".git/HEAD", ".git/refs/heads", ".git/packed-refs"]);
    }

    #[test]
    fn reads_the_branch_of_a_linked_worktree() {
        let files = [
            ("linked/.git", "gitdir: ../first/.git/worktrees/linked\n"),
            ("first/.git/HEAD", "ffffffff\n"),
            ("first/.git/worktrees/linked/HEAD", ON_MAIN),
            ("first/.git/worktrees/linked/commondir", "../..\n"),
            ("first/.git/refs/heads/main", HASH),
        ];
        assert_eq!(head("linked/clients/cli", &files).0.unwrap(), "0123abcd");
    }

    #[test]
    fn ignores_the_repository_of_another_project() {
        for package in ["unpacked/clients/cli", "vendor/coracle"] {
            assert_eq!(head(package, &[(".git/HEAD", HASH)]), (None, Vec::new()));
        }
    }

    #[test]
    fn reports_only_a_hash() {
        assert_eq!(head("clients/cli", &[(".git/HEAD", ON_MAIN)]).0, None);
        assert_eq!(abbreviate("ABC1234").unwrap(), "abc1234");
        for text in ["", "abc", "v0.1.2-rc1", "0123abcd\n0123abcd"] {
            assert_eq!(abbreviate(text), None);
        }
    }
}
