//! This crate loads TLS certificates for Coracle's nodes and clients, decides which to trust, and explains failed
//! handshakes.
//!
//! It knows nothing about sockets or command-line flags. rustls does the cryptography and chain building
//! (`docs/internals/design/security.md`).

mod algorithm;
mod certificate;
mod der;
mod ecdsa;
mod identity;
mod pem;
mod pinned;
mod refusal;
mod revoked;
mod secret;
#[cfg(test)]
mod tests;
mod trust;
mod verifier;

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use certificate::Facts;
use certificate::Role;
pub use identity::Identity;
pub use pem::certificates;
pub use refusal::Refusal;
pub use revoked::Revoked;
pub use secret::Secret;
pub use trust::Trust;

/// The error for a certificate or key that cannot be used. Its message names the file and the problem.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub String);

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self(error.to_string())
    }
}

/// Returns the cryptography provider that every TLS configuration uses (`docs/internals/design/security.md`).
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { signature_verification_algorithms: *ecdsa::ALGORITHMS, ..ring_provider() })
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange, which the design accepts")]
fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

fn unusable(what: &str, path: &Path, reason: impl std::fmt::Display) -> TlsError {
    TlsError(format!("cannot use {what}: {reason} file={}", path.display()))
}
