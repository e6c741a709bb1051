//! Commands that run others, with real processes, signals and terminals. They look into `/proc`.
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
