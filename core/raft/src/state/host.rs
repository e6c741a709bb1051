//! What the server around a node knows about the node's health. The node passes it on in its health reports.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coracle_store::Timestamp;

#[derive(Default)]
pub struct HostHealth {
    /// The server has begun to shut down, although the node may still vote.
    pub is_shutting_down: AtomicBool,
    /// Held while the disk is measured, so that a hung disk blocks only one thread.
    pub disk_measurement: Arc<tokio::sync::Mutex<()>>,
    certificates: Mutex<BTreeMap<&'static str, Timestamp>>,
}

impl HostHealth {
    /// The expiry of each loaded certificate, by the setting that names its file.
    pub fn certificates(&self) -> MutexGuard<'_, BTreeMap<&'static str, Timestamp>> {
        self.certificates.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
