//! Tests of the command line and the Rust client against real nodes.

mod bench;
mod cli;
mod folders;
mod messaging;
mod nesting;
mod remedies;
mod rust;
mod schedules;
mod versions;
