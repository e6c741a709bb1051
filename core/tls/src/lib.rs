//! Certificates for nodes and clients: reading their files, whom to trust, and why a handshake has failed.
//!
//! Not here: sockets, and the names of flags. Cryptography and the building of chains are those of rustls (ADR 0023).

mod algorithm;
mod der;
mod ecdsa;
mod identity;
mod pem;
mod pinned;
mod refusal;
mod revoked;
mod secret;
mod trust;
mod verifier;

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use der::{Facts, Role};
pub use identity::Identity;
pub use pem::certificates;
pub use refusal::Refusal;
pub use revoked::Revoked;
pub use secret::Secret;
pub use trust::Trust;

/// Certificates or a key that cannot be used. `Display` names the file and what is wrong.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub String);

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self(error.to_string())
    }
}

/// The cryptography of every configuration (ADR 0007).
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { signature_verification_algorithms: *ecdsa::ALGORITHMS, ..ring_provider() })
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange, which ADR 0007 accepts")]
fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

fn unusable(what: &str, path: &Path, reason: impl std::fmt::Display) -> TlsError {
    TlsError(format!("cannot use {what}: {reason} file={}", path.display()))
}
