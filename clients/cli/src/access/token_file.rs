//! A token that is in its file before any cluster hears of it, so that no lost answer locks anybody out.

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

pub struct TokenFile<'a> {
    pub token: Secret,
    path: &'a Path,
    is_drawn: bool,
}

impl<'a> TokenFile<'a> {
    /// A new token in a new file.
    pub fn drawn(path: &'a Path) -> Result<Self, Failure> {
        if path == Path::new(STANDARD) {
            return Err(Failure::Usage("the token needs a file here, not standard output".into()));
        }
        proof::check_is_no_token(path)?;
        file::vacant([&path.to_owned()], "name another file")?;
        let token = draw_token();
        file::write(path, &format!("{}\n", token.0), Access::Owner, false)?;
        let folder = std::path::absolute(path)?;
        folder.parent().map(|folder| File::open(folder)?.sync_all()).transpose()?;
        Ok(Self { token, path, is_drawn: true })
    }

    pub fn found_or_drawn(path: &'a Path) -> Result<Self, Failure> {
        let Ok(found) = path.metadata() else { return Self::drawn(path) };
        let wrong = |why: &dyn std::fmt::Display| {
            file::failed(path, format!("the file is there, and has no token: {why}"))
        };
        let token = File::open(path).and_then(Secret::read_token).map_err(|error| wrong(&error))?;
        if !token.is_token() {
            return Err(wrong(&"it does not have the form of those that `coracle token draw` makes"));
        }
        say!("coracle: taking the token that is in {}", path.display());
        if found.permissions().mode() & 0o004 != 0 {
            say!("coracle: warning: all users of this machine may read that file");
        }
        Ok(Self { token, path, is_drawn: false })
    }

    /// Whether the token was in the file before this command.
    pub fn is_reused(&self) -> bool {
        !self.is_drawn
    }

    /// Leave no file behind whose token is surely good for nothing.
    pub fn discard_after(&self, error: &Error) {
        if error.effect() == Effect::None {
            self.discard();
        } else {
            say!("coracle: the cluster may have taken the token, which stays in {}", self.path.display());
        }
    }

    pub fn discard(&self) {
        if self.is_drawn {
            drop(std::fs::remove_file(self.path));
        }
    }
}
