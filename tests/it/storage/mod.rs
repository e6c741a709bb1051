//! Tests of the data directory: formats of earlier releases, corruption, full disks, history and file permissions.

mod corruption;
mod crashed_cluster;
mod disk_full;
mod disk_reclaim;
mod earlier_formats;
mod file_permissions;
pub(crate) mod formats;
pub(crate) mod history;
