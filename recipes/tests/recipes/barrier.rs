//! Tests of gates, cyclic barriers and double barriers.

pub(crate) mod golden_commands;
mod properties;
mod restore;
