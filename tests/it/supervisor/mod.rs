//! Tests the commands that run other programs, with real processes, signals and terminals. The tests read `/proc`.
#![cfg(target_os = "linux")]

mod containers;
mod deaths;
mod leftovers;
mod losses;
pub mod scene;
mod services;
pub mod shell;
mod signals;
mod terminals;
mod typed;
mod workers;
