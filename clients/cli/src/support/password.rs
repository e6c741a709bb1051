//! Reads passwords from the terminal (without echo), from a file, or from a line of standard input.

use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::path::Path;

use coracle_client::api::auth::Secret;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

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

pub fn read_stdin_line() -> io::Result<Vec<u8>> {
    read_until(io::stdin(), b"\n")
}

/// Reads up to and including one of the bytes in `ends`. It is unbuffered, so later input remains for other readers.
fn read_until(input: impl AsFd, ends: &[u8]) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    let mut byte = [0];
    while line.len() < LINE_BYTES
        && !line.last().is_some_and(|last| ends.contains(last))
        && rustix::io::retry_on_intr(|| rustix::io::read(&input, &mut byte))? == 1
    {
        line.extend(byte);
    }
    Ok(line)
}

/// Prompts for a password on the terminal. Without a terminal, the error suggests the option `instead`.
///
/// The crate `rpassword` does not fit, because it silently drops tabs and replaces bytes that are not UTF-8.
pub fn prompt(question: &str, instead: &str) -> Result<Secret, Failure> {
    let absent =
        |_| Failure::Usage(format!("cannot prompt for a password without a terminal: use {instead}"));
    let mut terminal = OpenOptions::new().read(true).write(true).open("/dev/tty").map_err(absent)?;
    let before = tcgetattr(&terminal).map_err(io::Error::from)?;
    // Make Ctrl-C end the line instead of the process, which would leave the terminal with echo disabled.
    let mut quiet = before.clone();
    let interrupt = before.special_codes[SpecialCodeIndex::VINTR];
    quiet.local_modes = (quiet.local_modes | LocalModes::ICANON) - LocalModes::ECHO - LocalModes::ISIG;
    quiet.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    tcsetattr(&terminal, OptionalActions::Now, &quiet).map_err(io::Error::from)?;
    let typed = write!(terminal, "{question}: ").and_then(|()| read_until(&terminal, &[b'\n', interrupt]));
    tcsetattr(&terminal, OptionalActions::Now, &before).map_err(io::Error::from)?;
    writeln!(terminal)?;
    match typed? {
        typed if typed.last() == Some(&interrupt) => Err(Failure::Exit(INTERRUPTED)),
        typed => Secret::read(&typed[..]).map_err(|why| Failure::Usage(format!("invalid password: {why}"))),
    }
}
