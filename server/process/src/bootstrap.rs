//! How a node becomes a cluster member: it inspects its data directory and then bootstraps a new cluster, joins an
//! existing one, or starts from a restored backup.

pub(crate) mod data_dir;
pub(crate) mod file_modes;
mod join;
pub(crate) mod removed;
pub(crate) mod restore;
