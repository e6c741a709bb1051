//! Tests of locks.

mod charges;
mod edge_cases;
pub(crate) mod golden_commands;
mod model;
mod nesting;
mod properties;
