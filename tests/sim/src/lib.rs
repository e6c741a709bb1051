//! A deterministic simulator that runs a whole cluster in one thread from one seed (docs/internals/simulation.md).
//!
//! A [`Plan`] is generated from the seed. [`simulate`] builds a `world`, starts a `cluster` of real nodes in it, and
//! runs each `fault` and each `load` (workload) of the plan. Workloads check their clients' responses against the
//! `ledger`.

mod client;
mod cluster;
mod dice;
mod fault;
mod ledger;
mod life;
mod load;
mod plan;
mod scene;
#[cfg(test)]
mod scripted;
mod search;
mod shorten;
mod story;
mod verdict;
mod world;

pub use life::{Life, live, tell};
pub use plan::{Plan, Wishes};
pub use search::{Search, Totals};
pub use shorten::shorten;
pub use verdict::Violation;
