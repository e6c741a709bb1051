//! Defines the two CAs and their file names, and the clock that certificates are issued and checked by.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Which of the two CAs: the one that signs node certificates, or the one that signs client certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub enum CaKind {
    #[serde(rename = "node")]
    Nodes,
    #[serde(rename = "client")]
    Clients,
}

impl CaKind {
    pub const BOTH: [Self; 2] = [Self::Nodes, Self::Clients];

    /// The base name of the CA's files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Nodes => "nodes-ca",
            Self::Clients => "clients-ca",
        }
    }

    /// The paths of the CA's key, certificate and revocation list, in that order.
    pub fn files(self, dir: &Path) -> [PathBuf; 3] {
        ["key", "pem", "crl"].map(|ending| dir.join(format!("{}.{ending}", self.name())))
    }
}

/// The time since the Unix epoch.
pub fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
