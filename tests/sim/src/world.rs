//! What stands in for machines: processes, their tasks, and the network between them. Disks are `SimDisk` of `core/raft`.

mod network;
mod process;
mod scheduler;

use std::cell::RefCell;

use coracle_store::Flaw;

pub use network::{Harm, Network};
pub use process::{BIRTH, Host, Process};
pub use scheduler::Scheduler;

use crate::ledger::Ledger;

/// What all processes of a life share.
pub struct World {
    pub scheduler: Scheduler,
    pub network: Network,
    pub ledger: RefCell<Ledger>,
    /// The bug that is switched on.
    pub flaw: Option<Flaw>,
}
