//! The one way in which this program runs another (docs/internals/adr/0020).
//!
//! A command is our direct child and leads a process group of its own. That group outlives neither us nor its [`Lease`],
//! unless the command has exited by itself before.
//!
//! | file | job |
//! |---|---|
//! | `command` | what to run, and the order in which it is started |
//! | `running` | a command from its start to the end of its group |
//! | `lease` | when it has to stop |
//! | `gate`, `watchdog` | this program as the two processes that help |
//! | `witness` | a shell as the third |
//! | `strays` | steps that have left the group |
//! | `children`, `signals` | what a process has once: its children with job control, and its signals |
//! | `terminal` | lending the terminal |
//!
//! `children` collects every child that ends, so nothing else in a client command may start a process and wait for it.

mod children;
mod command;
mod gate;
mod lease;
pub mod program;
mod running;
pub mod signals;
mod strays;
mod terminal;
mod watchdog;
mod witness;

use clap::Parser;

use crate::exit::Failure;

pub use command::Command;
pub use lease::Lease;
pub use nix::sys::signal::Signal;
pub use running::{End, Running};
pub use signals::Signals;

/// Be the gate or the watchdog, if a supervisor has started this process as one. They start with every command, so they
/// do without building the parser of the whole command line.
pub fn play_part() -> Option<Result<(), Failure>> {
    let mut words = std::env::args_os().skip(1).peekable();
    match words.peek()?.to_str()? {
        "__exec" => Some(gate::run(&gate::Args::parse_from(words))),
        "__watchdog" => Some(watchdog::run(&watchdog::Args::parse_from(words))),
        _ => None,
    }
}
