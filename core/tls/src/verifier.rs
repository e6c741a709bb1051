//! Adds one rule to rustls's verification: a certificate that is itself in the trust store needs no CA signature.
//!
//! It must match byte for byte. Its validity period, purpose and host are checked as usual, and the remote side must
//! prove that it has the key. A [revoked](Revoked) certificate is rejected in both cases.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::{Facts, Revoked, Role};

pub(crate) fn check_not_revoked(
    revoked: &Revoked,
    presented: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
) -> Result<(), Error> {
    if revoked.is_without_lists() {
        return Ok(());
    }
    for certificate in chain.iter().chain([presented]) {
        // rustls may accept a certificate that cannot be parsed here. It must not escape the revocation check.
        let facts = Facts::of(certificate).ok_or(CertificateError::BadEncoding)?;
        if revoked.contains(&facts) {
            return Err(CertificateError::Revoked.into());
        }
    }
    Ok(())
}

fn check(listed: &[u8], role: Role, time: UnixTime) -> Result<Facts<'_>, CertificateError> {
    let facts = Facts::of(listed).ok_or(CertificateError::BadEncoding)?;
    let [not_before, not_after] = [facts.valid.start(), facts.valid.end()]
        .map(|at| UnixTime::since_unix_epoch(Duration::from_secs(*at)));
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before })
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after })
    } else if facts.is_for(role) {
        Ok(facts)
    } else {
        Err(CertificateError::InvalidPurpose)
    }
}

#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub listed: Vec<CertificateDer<'static>>,
    pub revoked: Arc<Revoked>,
    /// Chain verifiers. The first one that knows the CA decides.
    pub chains: Vec<Arc<dyn ServerCertVerifier>>,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        check_not_revoked(&self.revoked, presented, chain)?;
        if !self.listed.contains(presented) {
            let unknown = Error::from(CertificateError::UnknownIssuer);
            let mut verdicts =
                self.chains.iter().map(|by| by.verify_server_cert(presented, chain, host, ocsp, now));
            return verdicts.find(|verdict| verdict.as_ref().err() != Some(&unknown)).unwrap_or(Err(unknown));
        }

        let parsed = ParsedCertificate::try_from(presented)?;
        let facts = check(presented, Role::Server, now)?;

        // Like curl, accept a certificate that has only a common name, as `-subj /CN=localhost` creates it.
        let only_name = facts.common_name().filter(|_| !facts.has_alternative_names());
        if !only_name.is_some_and(|name| name.eq_ignore_ascii_case(&host.to_str())) {
            verify_server_name(&parsed, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, presented, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, presented, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub listed: Vec<CertificateDer<'static>>,
    pub revoked: Arc<Revoked>,
    /// The chain verifier, or `None` if the trust store has no CA.
    pub chains: Option<Arc<dyn ClientCertVerifier>>,
    /// The acceptable issuers. Browsers, Go and Java only present a certificate from one of them.
    pub issuers: Vec<DistinguishedName>,
    pub algorithms: WebPkiSupportedAlgorithms,
    pub is_required: bool,
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        check_not_revoked(&self.revoked, presented, chain)?;
        if !self.listed.contains(presented) {
            let chains = self.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            return chains.verify_client_cert(presented, chain, now);
        }
        ParsedCertificate::try_from(presented)?;
        check(presented, Role::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, presented, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, presented, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
