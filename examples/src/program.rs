//! Helpers to find the `coracle` binary, parse an example's arguments, and signal child processes.

use std::path::PathBuf;
use std::process::Child;

use anyhow::{Context, Result, bail};
pub use rustix::process::Signal;

/// Finds the `coracle` binary: at `CORACLE_BIN`, or next to the running program.
///
/// # Errors
/// Fails if it is in neither place.
pub fn coracle_binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("CORACLE_BIN") {
        return std::path::absolute(path).context("CORACLE_BIN is not a path");
    }
    let own = std::env::current_exe()?;
    // Cargo puts a test program four folders below, into `build/PACKAGE/HASH/out`.
    let beside = own.ancestors().skip(1).take(5).map(|folder| folder.join("coracle"));
    beside
        .into_iter()
        .find(|path| path.is_file())
        .context("cannot find the coracle binary next to this program: run `cargo build -p coracle`, or set CORACLE_BIN")
}

/// Checks that the only arguments are `--short` and these options, each with a value.
///
/// # Errors
/// Fails on an unknown argument or a missing value.
pub fn check_arguments(options: &[&str]) -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        if options.contains(&argument.as_str()) {
            arguments.next().with_context(|| format!("{argument} needs a value"))?;
        } else if argument != "--short" {
            bail!(
                "unknown argument {argument}: this example takes {}",
                [&["--short"], options].concat().join(", ")
            );
        }
    }
    Ok(())
}

/// Whether `--name` is among the arguments.
#[must_use]
pub fn flag(name: &str) -> bool {
    std::env::args().any(|argument| argument == name)
}

/// The values of every `--name VALUE`.
#[must_use]
pub fn options(name: &str) -> Vec<String> {
    let arguments: Vec<String> = std::env::args().collect();
    arguments.windows(2).filter(|pair| pair[0] == name).map(|pair| pair[1].clone()).collect()
}

/// The value of `--name VALUE`.
///
/// # Errors
/// Fails if the option is missing.
pub fn option(name: &str) -> Result<String> {
    options(name).pop().with_context(|| format!("{name} is missing"))
}

/// Sends a signal to a child that has not been waited for.
///
/// # Errors
/// Fails if the signal cannot be sent.
pub fn signal(child: &Child, signal: Signal) -> Result<()> {
    let pid = i32::try_from(child.id()).ok().and_then(rustix::process::Pid::from_raw);
    rustix::process::kill_process(pid.context("not a process id")?, signal)?;
    Ok(())
}
