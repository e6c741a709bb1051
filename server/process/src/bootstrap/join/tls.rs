//! Configures TLS for `--join`, from the `--join-*` settings or else from this node's other TLS files.

use std::path::PathBuf;
use std::sync::Arc;

use coracle_host::config::{ClientAuth, Config};
use coracle_raft::transport::tls::Connector;
use coracle_tls::{Identity, Refusal, TlsError, Trust};

use super::request::JoinFailure;

/// One connector for each client certificate that could be presented, ordered by how likely it is to be accepted.
pub fn connectors(config: &Config) -> Result<Vec<Connector>, TlsError> {
    let trust = if config.join_ca.is_some() {
        Trust::read(&config.join_ca)?
    } else {
        let files = [&config.tls_cert, &config.peer_tls_ca, &config.tls_client_ca];
        Trust::read(files.into_iter().flatten())?.and_the_system()
    };
    let connector = |presented: &Option<Identity>| {
        let mut client = trust.client(presented.as_ref(), rustls::DEFAULT_VERSIONS)?;
        client.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Connector::tls(Arc::new(client)))
    };
    identities(config)?.iter().map(connector).collect()
}

fn identities(config: &Config) -> Result<Vec<Option<Identity>>, TlsError> {
    let read = |certificate: &Option<PathBuf>, key: &Option<PathBuf>| {
        certificate.as_ref().map(|file| Identity::read(file, key.as_ref().unwrap_or(file)))
    };
    if let Some(named) = read(&config.join_cert, &config.join_key) {
        return Ok(vec![Some(named?)]);
    }
    let own = [read(&config.tls_cert, &config.tls_key), read(&config.peer_tls_cert, &config.peer_tls_key)];
    let mut all: Vec<_> = own.into_iter().flatten().flatten().map(Some).chain([None]).collect();
    // The other members most likely verify client certificates in the same way as this node.
    let client_trust = Trust::read(&config.tls_client_ca)?;
    all.sort_by_cached_key(|presented| match presented {
        Some(identity) => client_trust.objection(identity).is_some(),
        None => config.tls_client_auth == ClientAuth::Required,
    });
    Ok(all)
}

/// Classifies a TLS error. Returns `None` for other errors.
pub fn classify_error(error: &(dyn std::error::Error + 'static)) -> Option<JoinFailure> {
    let tls_rejection = Refusal::of(error)?;
    Some(match tls_rejection {
        Refusal::NoTls => JoinFailure::Permanent("this port does not use TLS: write http://".to_owned()),
        Refusal::Foreign => JoinFailure::Permanent(format!(
            "{tls_rejection}: pass its CA, or the certificate itself, with --join-ca"
        )),
        Refusal::Ours(_) => JoinFailure::CertificateRejected(format!(
            "{tls_rejection}: pass a client certificate with --join-cert and --join-key"
        )),
        Refusal::PeerPort | Refusal::Theirs(_) => JoinFailure::Permanent(tls_rejection.to_string()),
    })
}
