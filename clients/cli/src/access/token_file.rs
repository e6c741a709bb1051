//! Writes a new token to its file before it is sent to the cluster, so that a lost response cannot lock the user out.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use coracle_client::api::Effect;
use coracle_client::api::auth::Secret;
use coracle_client::{Error, draw_token};

use crate::cert::file::{self, Access};
use crate::exit::Failure;
use crate::input::STANDARD;
use crate::proof;

/// A token and the file that holds it.
pub struct TokenFile<'a> {
    pub token: Secret,
    path: &'a Path,
    is_drawn: bool,
}

impl<'a> TokenFile<'a> {
    /// Generates a token and writes it durably to a new file with mode 0600. Fails if the file exists.
    pub fn drawn(path: &'a Path) -> Result<Self, Failure> {
        if path == Path::new(STANDARD) {
            return Err(Failure::Usage("cannot write this token to standard output: specify a file".into()));
        }
        proof::check_is_no_token(path)?;
        file::vacant([&path.to_owned()], "specify another file")?;
        let token = draw_token();
        file::write(path, &format!("{}\n", token.0), Access::Owner, false)?;
        let folder = std::path::absolute(path)?;
        folder.parent().map(|folder| File::open(folder)?.sync_all()).transpose()?;
        Ok(Self { token, path, is_drawn: true })
    }

    /// Reads the token in `path`, or generates one if the file does not exist.
    pub fn found_or_drawn(path: &'a Path) -> Result<Self, Failure> {
        let Ok(found) = path.metadata() else { return Self::drawn(path) };
        let wrong = |why: &dyn std::fmt::Display| {
            file::failed(path, format!("the file exists but does not contain a token: {why}"))
        };
        let token = File::open(path).and_then(Secret::read_token).map_err(|error| wrong(&error))?;
        if !token.is_token() {
            return Err(wrong(&"expected the format that `coracle token draw` generates"));
        }
        say!("coracle: using the existing token in {}", path.display());
        if found.permissions().mode() & 0o004 != 0 {
            say!("coracle: warning: the token file is readable by all users of this machine");
        }
        Ok(Self { token, path, is_drawn: false })
    }

    /// Whether the token was in the file before this command.
    pub fn is_reused(&self) -> bool {
        !self.is_drawn
    }

    /// Deletes a newly created file if `error` proves that the cluster did not accept the token.
    pub fn discard_after(&self, error: &Error) {
        if error.effect() == Effect::None {
            self.discard();
        } else {
            say!(
                "coracle: the cluster may have accepted the token, so it is kept in {}",
                self.path.display()
            );
        }
    }

    /// Deletes the file, unless it existed before this command.
    pub fn discard(&self) {
        if self.is_drawn {
            drop(std::fs::remove_file(self.path));
        }
    }
}
