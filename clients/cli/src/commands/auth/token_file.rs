//! Writes a new token to its file before it is sent to the cluster, so that a lost response cannot lock the user out.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use coracle_client::api::Effect;
use coracle_client::api::auth::Secret;
use coracle_client::{Error, draw_token};

use crate::support::atomic_file::{self, FileMode};
use crate::support::exit::Failure;
use crate::support::input;
use crate::support::input::STDIO_NAME;

/// A token and the file that holds it.
pub struct TokenFile<'a> {
    pub token: Secret,
    path: &'a Path,
    is_generated: bool,
}

impl<'a> TokenFile<'a> {
    /// Generates a token and writes it durably to a new file with mode 0600. Fails if the file exists.
    pub fn generate(path: &'a Path) -> Result<Self, Failure> {
        if path == Path::new(STDIO_NAME) {
            return Err(Failure::Usage("cannot write this token to standard output: specify a file".into()));
        }
        input::reject_token_as_path(path)?;
        atomic_file::ensure_absent([&path.to_owned()], "specify another file")?;
        let token = draw_token();
        atomic_file::write(path, &format!("{}\n", token.0), FileMode::Owner, false)?;
        let folder = std::path::absolute(path)?;
        folder.parent().map(|folder| File::open(folder)?.sync_all()).transpose()?;
        Ok(Self { token, path, is_generated: true })
    }

    /// Reads the token in an existing file.
    pub fn read(path: &'a Path) -> Result<Self, Failure> {
        input::reject_token_as_path(path)?;
        let file = File::open(path).map_err(|error| atomic_file::path_error(path, error.to_string()))?;
        let wrong = |why: &dyn std::fmt::Display| {
            atomic_file::path_error(path, format!("the file exists but does not contain a token: {why}"))
        };
        let token = Secret::read_token(file).map_err(|error| wrong(&error))?;
        if !token.is_token() {
            return Err(wrong(&"expected the format that `coracle token generate` prints"));
        }
        Ok(Self { token, path, is_generated: false })
    }

    /// Reads the token in `path`, or generates one if the file does not exist.
    pub fn read_or_generate(path: &'a Path) -> Result<Self, Failure> {
        let Ok(found) = path.metadata() else { return Self::generate(path) };
        let file = Self::read(path)?;
        report!("coracle: using the existing token in {}", path.display());
        if found.permissions().mode() & 0o004 != 0 {
            report!("coracle: warning: the token file is readable by all users of this machine");
        }
        Ok(file)
    }

    /// Whether the token was in the file before this command.
    pub fn is_reused(&self) -> bool {
        !self.is_generated
    }

    /// Deletes a newly created file if `error` proves that the cluster did not accept the token.
    pub fn discard_after(&self, error: &Error) {
        if error.effect() == Effect::None {
            self.discard();
        } else {
            report!(
                "coracle: the cluster may have accepted the token, so it is kept in {}",
                self.path.display()
            );
        }
    }

    /// Deletes the file, unless it existed before this command.
    pub fn discard(&self) {
        if self.is_generated {
            drop(std::fs::remove_file(self.path));
        }
    }
}
