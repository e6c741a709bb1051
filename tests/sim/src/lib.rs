//! A deterministic simulator that runs a whole cluster in one thread from one seed (docs/internals/simulation.md).
//!
//! A [`Plan`] is generated from the seed. [`simulate`] builds a `world`, starts a `cluster` of real nodes in it, and
//! runs each `fault` and each `load` (workload) of the plan. Workloads check their clients' responses against the
//! `ledger`. The message [`Matrix`] runs short scripts in the same world.

#![cfg(feature = "simulation")]

mod client;
mod cluster;
mod drill;
mod fault;
mod fork;
mod history_query;
mod ledger;
mod load;
mod load_context;
mod matrix;
pub mod minimize;
mod plan;
mod rng;
mod run;
#[cfg(test)]
mod scripted;
mod search;
mod trace;
mod validity;
mod verdict;
mod world;

pub use matrix::{Build, Matrix, MatrixCell, OLD_FAULTS, OldFault};
pub use minimize::minimize;
pub use plan::{Plan, PlanOverrides};
pub use run::{RunResult, simulate, simulate_with_trace};
pub use search::{Search, Totals};
pub use verdict::Violation;
