//! Builds the rustls configurations of the peer port and the client port. The crypto provider and the trusted CAs are
//! always explicit, never the system's.

pub(crate) mod keyring;
pub(crate) mod negotiation;
mod source_address;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use coracle_tls::TlsError;
use coracle_tls::{Identity, Refusal, Secret, Trust, provider};
use rustls::ServerConfig;
use rustls::crypto::SupportedKxGroup;
use rustls::server::NoServerSessionStorage;
use rustls::version::{TLS12, TLS13};

pub use super::tls::keyring::{Keyring, Revocation, TlsCredentials};
pub use super::tls::negotiation::{Acceptor, Connector};

/// The certificate files for mutual TLS between peers. Each side verifies the other against the CA, and the dialing
/// side also verifies the host name. Only TLS 1.3 is allowed.
#[derive(Debug, Clone)]
pub struct PeerTls {
    /// The PEM certificate chain. It must be valid for both server and client authentication.
    pub certificate: PathBuf,
    /// PEM key: PKCS#8, PKCS#1 or SEC1.
    pub key: PathBuf,
    /// The PEM CA certificates. Any holder of a certificate from them is a peer, so never use them for clients too.
    pub ca: PathBuf,
    /// The certificate revocation lists of those CAs.
    pub crl: Option<PathBuf>,
}

/// Whether clients must present a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientAuth {
    #[default]
    None,
    /// A certificate is verified if the client presents one.
    Optional,
    Required,
}

/// The certificate files of the client port.
#[derive(Debug, Clone)]
pub struct ClientPortTls {
    /// PEM chain.
    pub certificate: PathBuf,
    /// PEM key: PKCS#8, PKCS#1 or SEC1.
    pub key: PathBuf,
    /// PEM roots that client certificates are verified against; needed unless `client_auth` is none.
    pub client_ca: Option<PathBuf>,
    /// The certificate revocation lists of those CAs.
    pub client_crl: Option<PathBuf>,
    pub client_auth: ClientAuth,
    /// The IANA names of the TLS 1.2 cipher suites to allow. `None` allows all of [`tls12_cipher_suites`].
    pub tls12_ciphers: Option<Vec<String>>,
}

/// The IANA names of the supported TLS 1.2 cipher suites.
#[must_use]
pub fn tls12_cipher_suites() -> Vec<&'static str> {
    let all = provider().cipher_suites.clone();
    all.iter().filter(|suite| suite.version() == &TLS12).filter_map(|suite| suite.suite().as_str()).collect()
}

/// Builds a server configuration. `clients` has the CAs for client certificates, and whether one is required.
/// `allows_tls12` selects TLS 1.2 cipher suites by name.
fn server(
    own: &Identity,
    clients: Option<(&Trust, bool)>,
    allows_tls12: impl Fn(&str) -> bool,
    key_exchanges: &[&'static dyn SupportedKxGroup],
) -> Result<ServerConfig, TlsError> {
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.kx_groups = key_exchanges.to_vec();
    let suites = &mut provider.cipher_suites;
    suites.retain(|suite| suite.version() == &TLS13 || suite.suite().as_str().is_some_and(&allows_tls12));
    let has_tls12 = suites.iter().any(|suite| suite.version() == &TLS12);
    let versions: &[_] = if has_tls12 { &[&TLS13, &TLS12] } else { &[&TLS13] };
    let builder = ServerConfig::builder_with_provider(provider.into()).with_protocol_versions(versions)?;

    let Some((trust, is_required)) = clients else {
        return Ok(builder.with_no_client_auth().with_cert_resolver(own.shown()));
    };

    let verifier = trust.clients(is_required)?;
    let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(own.shown());
    // A client that resumes a TLS session presents no certificate, so an expired or revoked one would keep working.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

impl ClientPortTls {
    /// Reads the files. The port supports TLS 1.2 and 1.3, and offers h2 and http/1.1 through ALPN.
    ///
    /// # Errors
    /// If a file is missing, is empty, or does not match the others.
    pub fn read(&self) -> Result<TlsCredentials, TlsError> {
        let trust = match (self.client_auth, &self.client_ca) {
            (ClientAuth::None, _) => None,
            (_, Some(ca)) => Some(Trust::read([ca])?.except(self.client_crl.as_deref())?),
            (_, None) => {
                return Err(TlsError("client certificates cannot be verified without a client CA".into()));
            }
        };

        let own = Identity::read(&self.certificate, &self.key)?;
        let clients = trust.as_ref().map(|trust| (trust, self.client_auth == ClientAuth::Required));
        let allows_tls12 = |suite: &str| {
            self.tls12_ciphers.as_ref().is_none_or(|allowed| allowed.iter().any(|it| it == suite))
        };

        // Given a choice, rustls asks for the strongest key exchange. That costs a round trip if the client has begun another.
        let mut servers = Vec::new();
        for key_exchange in &provider().kx_groups {
            let mut config = server(&own, clients, allows_tls12, &[*key_exchange])?;
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            servers.push(Arc::new(config));
        }

        Ok(TlsCredentials {
            servers,
            connectors: Vec::new(),
            allows_plain: false,
            checks_address: false,
            revoked: trust.map_or_default(|trust| trust.revoked()),
        })
    }
}

impl PeerTls {
    fn own(&self) -> Result<Identity, TlsError> {
        Identity::read(&self.certificate, &self.key)
    }

    fn trust(&self) -> Result<Trust, TlsError> {
        Trust::read([&self.ca])?.except(self.crl.as_deref())
    }

    /// Returns why a peer with the same CAs and revocation lists would reject this node's certificate, if it would.
    #[must_use]
    pub fn own_certificate_error(&self) -> Option<Refusal> {
        self.trust().ok()?.objection(&self.own().ok()?)
    }
}

impl TlsCredentials {
    /// Reads the credentials for peers, which may authenticate by certificate or by peer secret. With neither, or
    /// with `allows_plain`, unauthenticated peers are accepted.
    ///
    /// # Errors
    /// If a file is missing, is empty, or does not match the others.
    pub fn for_peers(
        tls: Option<&PeerTls>,
        secrets: Option<&Path>,
        allows_plain: bool,
    ) -> Result<Self, TlsError> {
        let mut all = Self::default();
        if let Some(tls) = tls {
            let own = tls.own()?;
            let trust = tls.trust()?;
            let mut config = server(&own, Some((&trust, true)), |_| false, &provider().kx_groups)?;
            // Peers request no ALPN protocol. Setting one tells an HTTP client that its port is wrong, not its
            // certificate.
            config.alpn_protocols = vec![b"coracle-peer".to_vec()];
            all.servers.push(Arc::new(config));
            all.revoked = trust.revoked();

            let client = trust.client(Some(&own), &[&TLS13])?;
            all.connectors.push(Connector::tls(Arc::new(client)));
        }

        for secret in secrets.map(Secret::read).transpose()?.unwrap_or_default() {
            all.servers.push(Arc::new(secret.server()?));
            all.connectors.push(Connector::Secret(Arc::new(secret.client()?).into()));
        }

        all.allows_plain = allows_plain || all.servers.is_empty();
        Ok(all)
    }
}
