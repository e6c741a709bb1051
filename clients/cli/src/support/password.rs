//! Reads passwords from the terminal (without echo), from a file, or from a line of standard input.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::path::Path;

use coracle_client::api::auth::Secret;

use crate::support::exit::{Failure, INTERRUPTED};
use crate::support::input::{STDIO_NAME, reject_token_as_path};

/// The maximum length of a line. It is more than [`Secret::read`] accepts.
const LINE_BYTES: usize = 32 * 1024;

/// Reads a password from a file or, for `-`, from the next line of standard input.
pub fn read(file: &Path) -> Result<Secret, Failure> {
    reject_token_as_path(file)?;
    let password = match file == Path::new(STDIO_NAME) {
        true if io::stdin().is_terminal() => return prompt("Password", "a file"),
        true => read_stdin_line().and_then(|line| Secret::read(&line[..])),
        false => File::open(file).and_then(Secret::read),
    };
    password.map_err(|why| {
        Failure::Usage(format!(
            "cannot read a password from the file: {why} path={}",
            Secret::path_for_message(file)
        ))
    })
}

/// Reads a new password from `file`, or prompts for it twice.
pub fn read_new(user: &str, file: Option<&Path>) -> Result<Secret, Failure> {
    const INSTEAD: &str = "--new-password-file";
    if let Some(file) = file {
        return read(file);
    }
    let password = prompt(&format!("New password for {user}"), INSTEAD)?;
    if prompt("Repeat the password", INSTEAD)? == password {
        Ok(password)
    } else {
        Err(Failure::Usage("the passwords do not match".into()))
    }
}

/// Reads up to and including a newline. It is unbuffered, so later input remains for other readers.
pub fn read_stdin_line() -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    let mut byte = [0];
    while line.len() < LINE_BYTES
        && !line.ends_with(b"\n")
        && rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut byte))? == 1
    {
        line.extend(byte);
    }
    Ok(line)
}

/// Prompts for a password on the terminal. Without a terminal, the error suggests the option `instead`.
pub fn prompt(question: &str, instead: &str) -> Result<Secret, Failure> {
    let typed = rpassword::prompt_password(format!("{question}: ")).map_err(|error| match error.kind() {
        io::ErrorKind::Interrupted => Failure::Exit(INTERRUPTED),
        _ => Failure::Usage(format!("cannot prompt for a password without a terminal: use {instead}")),
    })?;
    Secret::read(typed.as_bytes()).map_err(|why| Failure::Usage(format!("invalid password: {why}")))
}
