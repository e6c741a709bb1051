//! Tests of service discovery.

mod edge_cases;
pub(crate) mod golden_commands;
mod operators;
mod picks;
mod properties;
