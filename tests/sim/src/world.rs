//! The simulated environment: processes, their tasks and the network. Disks are `SimDisk` from `core/raft`.

mod network;
mod process;
mod scheduler;

use std::cell::RefCell;

use coracle_store::InjectedBug;

pub use network::{Impairment, Network};
pub use process::{Host, Process, START_TIME};
pub use scheduler::Scheduler;

use crate::ledger::Ledger;

/// The state shared by all processes of a run.
pub struct World {
    pub scheduler: Scheduler,
    pub network: Network,
    pub ledger: RefCell<Ledger>,
    /// The injected bug, if any.
    pub bug: Option<InjectedBug>,
}
