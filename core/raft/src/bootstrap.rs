//! Bootstraps a new cluster, and prepares a node's data directory at startup, whether the node bootstraps, joins or
//! restarts.

pub(crate) mod data_dir;
pub(crate) mod empty_node;
mod integrity;
mod new_cluster;
