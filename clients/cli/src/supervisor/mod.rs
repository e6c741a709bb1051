//! Runs and supervises child commands. No other module of this program starts a process
//! (`docs/internals/design/clients.md`).
//!
//! A command is a direct child of this process, the *supervisor*, and leads its own process group. That group outlives
//! neither the supervisor nor its [`RunLease`], unless the command has already exited by itself.
//!
//! | Module | Purpose |
//! |---|---|
//! | `command` | Configures a command, and starts it and its helpers in the right order |
//! | `running` | Supervises a command from its start until its process group is gone |
//! | `lease` | Decides when a command must be stopped |
//! | `exec_gate`, `watchdog` | Two helper processes, which are this program started again |
//! | `witness` | A third helper process, which is a shell |
//! | `process_marker` | Finds descendants that have left the process group |
//! | `children`, `signal_thread`, `signals` | Process-wide state: child processes with job control, and signal handling |
//! | `error_relay`, `last_line` | Pass on a command's standard error, and keep its last line |
//! | `terminal` | Lends the terminal to a command |
//!
//! `children` reaps every child that exits, so no other code in a client command may start a process and wait for it.

mod children;
mod command;
mod error_relay;
mod exec_gate;
pub mod executable;
mod last_line;
mod lease;
mod process_marker;
mod running;
pub mod signal_thread;
pub mod signals;
mod terminal;
mod watchdog;
mod witness;

use clap::Parser;

use crate::support::exit::Failure;

pub use command::SupervisedCommand;
pub use lease::RunLease;
pub use nix::sys::signal::Signal;
pub use running::{Background, CommandExit, RunningCommand};
pub use signals::Signals;

/// Runs the exec gate or the watchdog if a supervisor started this process as one, and otherwise returns `None`.
/// These helpers start with every command, so they avoid building the full command-line parser.
pub fn run_as_helper() -> Option<Result<(), Failure>> {
    let mut words = std::env::args_os().skip(1).peekable();
    match words.peek()?.to_str()? {
        "__exec" => Some(exec_gate::run(&exec_gate::Args::parse_from(words))),
        watchdog::SUBCOMMAND => Some(watchdog::run(&watchdog::Args::parse_from(words))),
        _ => None,
    }
}
