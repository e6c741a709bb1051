//! Loads the certificate chain and private key that one side of a connection presents to the other.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::ecdsa::P521Key;
use crate::{Facts, TlsError, pem, provider, unusable};

const KINDS: &str =
    "unsupported key type; use RSA with 2048 to 4096 bits, ECDSA on P-256, P-384 or P-521, or Ed25519";
const VERSION_1: &str = "it is an X.509 version 1 certificate, which names no host: sign it again, giving `openssl x509 -req` an -extfile with the line subjectAltName=DNS:HOST";

/// A certificate with its chain and private key, for a server or a client.
#[derive(Debug, Clone)]
pub struct Identity(Arc<CertifiedKey>);

impl Identity {
    /// Reads the certificate chain and the private key. The chain may be in any order, and both paths may be one file.
    ///
    /// # Errors
    /// If a file cannot be used, or no certificate matches the key.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let mut chain = pem::certificates(certificate)?;
        let secret = pem::key(key)?;
        let signer = provider().key_provider.load_private_key(secret.clone_key()).ok();
        let signer = signer.or_else(|| P521Key::load(&secret)).ok_or_else(|| {
            let found = chain.iter().find_map(|one| Facts::of(one)?.unsupported_key());
            let found = found.map_or_default(|kind| format!(": its certificate is for {kind}"));
            unusable("the private key", key, format!("{KINDS}{found}"))
        })?;

        let fit =
            |one: &CertificateDer<'static>| CertifiedKey::new(vec![one.clone()], signer.clone()).keys_match();
        let Some(own) = chain.iter().position(|one| fit(one).is_ok()) else {
            let reason = match fit(&chain[0]) {
                _ if Facts::of(&chain[0]).is_some_and(|facts| facts.is_version_1) => VERSION_1.to_owned(),
                Err(rustls::Error::InvalidCertificate(error)) => format!("it cannot be parsed: {error}"),
                _ => format!("it does not match the private key in {}", key.display()),
            };
            return Err(unusable("the certificate", certificate, reason));
        };

        chain[..=own].rotate_right(1);
        Ok(Self(Arc::new(CertifiedKey::new(chain, signer))))
    }

    /// Returns the chain. It is never empty, and starts with the certificate that matches the key.
    pub(crate) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.0.cert
    }

    /// Returns a rustls certificate resolver that presents this identity, for a server or a client.
    #[must_use]
    pub fn shown(&self) -> Arc<SingleCertAndKey> {
        Arc::new(self.0.clone().into())
    }
}
