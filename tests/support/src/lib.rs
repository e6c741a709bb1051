//! Provides the utilities that the tests of all crates share.
//!
//! This crate depends on no other Coracle crate, so the tests of any layer can use it.

#![allow(clippy::missing_panics_doc, reason = "a test utility reports every failure with a panic")]

pub mod clock;
pub mod golden;
pub mod openapi;
pub mod ports;
#[cfg(feature = "proptest")]
pub mod property;
pub mod reference;
pub mod skip;
pub mod variables;
pub mod wait;
