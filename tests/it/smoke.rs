//! The real-process tests of the fast tier: a subset of `main.rs`, run against the debug build with its assertions.
//!
//! A module belongs here only if it takes a few seconds and needs no other program and no privilege.

mod crash;
mod formats;
mod idempotency;
mod joining;
mod locks;
mod signals;
mod startup;
mod timeouts;
