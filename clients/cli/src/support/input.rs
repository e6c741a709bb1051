//! Reads a command's input from a file, or from standard input if the name is `-`.

use std::io::{IsTerminal, Read};
use std::path::Path;

use coracle_client::api::Value;
use coracle_client::api::auth::is_misplaced;
use coracle_server::JsonBody;

use crate::support::exit::Failure;

pub const STDIO_NAME: &str = "-";

pub fn read(file: impl AsRef<Path>) -> Result<Vec<u8>, Failure> {
    let file = file.as_ref();
    if file != Path::new(STDIO_NAME) {
        return std::fs::read(file)
            .map_err(|error| Failure::Other(format!("{error} path={}", file.display())));
    }
    let mut input = std::io::stdin().lock();
    let mut bytes = Vec::new();
    if input.is_terminal() {
        report!("coracle: reading standard input; press Ctrl-D to finish");
    }
    input.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns the argument itself as a value, or reads standard input if it is `-`.
pub fn value(argument: &str) -> Result<Value, Failure> {
    Ok(if argument == STDIO_NAME { read(STDIO_NAME)?.into() } else { argument.into() })
}

/// Parses a JSON object, regardless of which program saved it. `what` names it in the error, as in "a transaction".
pub fn json<T: JsonBody>(bytes: &[u8], what: &str) -> Result<T, Failure> {
    T::parse_body(bytes).map_err(|why| Failure::Usage(format!("not {what}: {why}")))
}

/// Rejects a token that was passed as a file name, because error messages would print it.
pub fn reject_token_as_path(file: &Path) -> Result<(), Failure> {
    if is_misplaced(&file.to_string_lossy()) {
        return Err(Failure::Usage(
            "expected a file name, but got a token: write the token to a file, or set CORACLE_TOKEN".into(),
        ));
    }
    Ok(())
}
