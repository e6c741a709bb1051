//! Reads an access token from a file, for bootstrapping or joining a cluster.

use std::fs::File;
use std::io;
use std::path::Path;

use coracle_api::auth::{Secret, is_misplaced};

/// Reads the access token in a file. Returns `None` if the file does not exist.
pub fn read_token_file(file: &Path) -> Result<Option<Secret>, String> {
    if is_misplaced(&file.to_string_lossy()) {
        return Err("expected the path of a token file, but the value is itself a token".to_owned());
    }
    match File::open(file).and_then(Secret::read_token) {
        Ok(token) if token.is_token() => Ok(Some(token)),
        Ok(_) => Err("its content is not in the format that `coracle token generate` prints".to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.to_string()),
    }
    .map_err(|why| format!("cannot read a token from the file: {why} path={}", file.display()))
}
