//! Tests the commands that run other programs, with real processes, signals and terminals. The tests read `/proc`.
#![cfg(target_os = "linux")]

mod barriers;
mod child_processes;
mod containers;
mod file_watchers;
pub mod fixture;
mod health_checks;
mod kill;
mod lost_claims;
mod services;
pub mod shell;
mod shell_usage;
mod signals;
mod terminals;
mod workers;
