//! The background tasks that run on every node: checkpoints, the disk monitor, the hash check and the connectivity
//! probe.

pub(crate) mod checkpoints;
pub(crate) mod connectivity;
pub(crate) mod disk_monitor;
pub(crate) mod hash_check;
mod log_retention;
