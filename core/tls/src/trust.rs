//! Decides which certificates one side of a connection trusts.

use std::path::Path;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, DistinguishedName, RootCertStore, SupportedProtocolVersion};

use crate::verifier::{ClientVerifier, ServerVerifier};
use crate::{Facts, Identity, Refusal, Revoked, TlsError, pem, provider, unusable};

/// A trust store: the certificates in some files, all that their CAs have signed, and optionally the system's CAs.
pub struct Trust {
    listed: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    system: Option<Arc<dyn ServerCertVerifier>>,
    revoked: Arc<Revoked>,
}

impl Trust {
    /// Reads the certificates to trust. With no files, nothing is trusted.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn read(files: impl IntoIterator<Item = impl AsRef<Path>>) -> Result<Self, TlsError> {
        let mut listed = Vec::new();
        let mut roots = RootCertStore::empty();
        for file in files {
            for certificate in pem::certificates(file.as_ref())? {
                // Add only CAs as roots, because webpki lets any root sign, even if its certificate forbids that.
                if Facts::of(&certificate).is_some_and(|facts| facts.is_authority()) {
                    roots
                        .add(certificate.clone())
                        .map_err(|error| unusable("the CA certificate", file.as_ref(), error))?;
                }
                listed.push(certificate);
            }
        }
        Ok(Self { listed, roots: Arc::new(roots), system: None, revoked: Arc::default() })
    }

    /// Rejects the certificates that are named by the revocation lists in this file.
    ///
    /// # Errors
    /// If the file cannot be used.
    pub fn except(mut self, lists: Option<&Path>) -> Result<Self, TlsError> {
        if let Some(file) = lists {
            self.revoked = Arc::new(Revoked::read(file, &self.listed)?);
        }
        Ok(self)
    }

    #[must_use]
    pub fn revoked(&self) -> Arc<Revoked> {
        self.revoked.clone()
    }

    /// Also trusts the servers that the operating system trusts. This adds nothing on a system without CA certificates.
    #[must_use]
    pub fn and_the_system(mut self) -> Self {
        if let Ok(system) = rustls_platform_verifier::Verifier::new(provider()) {
            self.system = Some(Arc::new(system));
        }
        self
    }

    /// Returns the configuration of a client that trusts these servers and optionally presents a certificate.
    ///
    /// # Errors
    /// If `versions` is empty.
    pub fn client(
        &self,
        presented: Option<&Identity>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<ClientConfig, TlsError> {
        let mut chains = Vec::from_iter(self.system.clone());
        // It fails only if there are no roots.
        if let Ok(own) = WebPkiServerVerifier::builder_with_provider(self.roots.clone(), provider()).build() {
            chains.insert(0, own);
        }

        let algorithms = provider().signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier {
                listed: self.listed.clone(),
                revoked: self.revoked(),
                chains,
                algorithms,
            }));

        Ok(match presented {
            Some(identity) => builder.with_client_cert_resolver(identity.shown()),
            None => builder.with_no_client_auth(),
        })
    }

    /// Returns a verifier for a server that trusts these clients.
    ///
    /// # Errors
    /// If no certificates were read.
    pub fn clients(&self, is_required: bool) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        if self.listed.is_empty() {
            return Err(TlsError("no certificates are trusted".to_owned()));
        }
        let chains = WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider()).build().ok();
        let leaves =
            self.listed.iter().filter_map(|one| Facts::of(one).filter(|facts| !facts.is_authority()));
        let mut issuers = self.roots.subjects();
        issuers.extend(leaves.map(|facts| DistinguishedName::in_sequence(facts.issuer)));
        let algorithms = provider().signature_verification_algorithms;
        Ok(Arc::new(ClientVerifier {
            listed: self.listed.clone(),
            revoked: self.revoked(),
            chains,
            issuers,
            algorithms,
            is_required,
        }))
    }

    /// Returns why a server with this trust store would reject `client` now, or `None` if it would not.
    #[must_use]
    pub fn objection(&self, client: &Identity) -> Option<Refusal> {
        let (own, others) = client.chain().split_first()?;
        Refusal::of(&self.clients(true).ok()?.verify_client_cert(own, others, UnixTime::now()).err()?)
    }
}
