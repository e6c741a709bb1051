//! Tests authentication by certificate.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coracle_raft::transport::CallError;
use coracle_raft::transport::stream::Stream;
use coracle_raft::transport::tls::{
    Acceptor, ClientAuth, ClientPortTls, Connector, Keyring, PeerTls, TlsCredentials,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fixture::{Myself, listen, pair_of};
use super::revoked::list_of;

pub struct Authority {
    dir: TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("ca.pem"), issuer.pem()).unwrap();
        Self { dir, issuer }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes NAME.pem and NAME.key.
    pub fn certify(&self, name: &str, host: &str) -> PeerTls {
        let mut params = CertificateParams::new(vec![host.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::OrganizationName, "coracle");
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(name.as_bytes().to_vec().into());
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let tls = PeerTls {
            certificate: self.path(&format!("{name}.pem")),
            key: self.path(&format!("{name}.key")),
            ca: self.path("ca.pem"),
            crl: None,
        };
        fs::write(&tls.certificate, certificate.pem()).unwrap();
        fs::write(&tls.key, key.serialize_pem()).unwrap();
        tls
    }

    /// Writes a revocation list with the certificates of these names, and returns its path.
    pub fn revoke(&self, names: &[&str]) -> PathBuf {
        let serials = names.iter().map(|name| name.as_bytes().to_vec().into());
        fs::write(self.path("ca.crl"), list_of(serials, &self.issuer).pem().unwrap()).unwrap();
        self.path("ca.crl")
    }
}

pub async fn attempt(dialler: Option<&PeerTls>, listener: Option<&PeerTls>) -> Result<(), CallError> {
    let pair = pair_of(Myself::new(1), Myself::new(2), dialler, listener).await;
    let response = pair.ask("hello").await;
    let received = pair.node.requests.lock().unwrap().len();
    assert_eq!(received, usize::from(response.is_ok()));
    if let Err(CallError::Timeout) = response {
        panic!("nobody should have to wait for this to be known");
    }
    response.map(|answer| assert_eq!(answer, "hello"))
}

pub fn assert_unreachable(result: &Result<(), CallError>, reason: &str) {
    let Err(CallError::Unreachable(found)) = result else { panic!("{result:?}") };
    assert!(found.to_lowercase().contains(reason), "{found}");
}

#[tokio::test]
async fn peers_of_one_ca_connect() {
    let ca = Authority::new();
    let one = ca.certify("one", "127.0.0.1");
    let two = ca.certify("two", "127.0.0.1");
    attempt(Some(&one), Some(&two)).await.unwrap();
}

#[tokio::test]
async fn both_sides_reject_certificates_of_another_ca() {
    let ours = Authority::new();
    let theirs = Authority::new();
    let good = ours.certify("good", "127.0.0.1");
    // A client that trusts our server, but has no certificate from our CA.
    let mut foreign_node = theirs.certify("stranger", "127.0.0.1");
    foreign_node.ca = ours.path("ca.pem");
    let refused = attempt(Some(&foreign_node), Some(&good)).await;
    assert!(matches!(refused, Err(CallError::Unreachable(_) | CallError::Lost)), "{refused:?}");
    // A server that trusts our client, but has no certificate from our CA.
    assert_unreachable(
        &attempt(Some(&good), Some(&theirs.certify("other", "127.0.0.1"))).await,
        "certificate",
    );
    // A certificate from our CA, but for another host.
    assert_unreachable(
        &attempt(Some(&good), Some(&ours.certify("elsewhere", "10.1.2.3"))).await,
        "certificate",
    );
}

#[tokio::test]
async fn plain_and_tls_do_not_mix() {
    let ca = Authority::new();
    let tls = ca.certify("one", "127.0.0.1");
    let refused = attempt(None, Some(&tls)).await;
    assert_unreachable(&refused, "speaks tls and this one does not");
    let refused = attempt(Some(&tls), None).await;
    assert_unreachable(&refused, "does not use tls");
}

#[tokio::test]
async fn peer_without_a_certificate_is_rejected() {
    let ca = Authority::new();
    let tls = ca.certify("one", "127.0.0.1");
    let pair = pair_of(Myself::new(1), Myself::new(2), Some(&tls), Some(&tls)).await;
    let tcp = TcpStream::connect(pair.server.address()).await.unwrap();
    let mut nobody = client(&ca, None);
    nobody.alpn_protocols.clear();
    let connector = Connector::tls(Arc::new(nobody));
    // In TLS 1.3 the client learns of it only when it reads.
    if let Ok(mut stream) = connector.connect("127.0.0.1:1", tcp).await {
        let _ = stream.write_all(&[0; 100]).await;
        assert!(stream.read(&mut [0]).await.is_err(), "closed by an alert");
    }
    assert_eq!(pair.ask("hello").await.unwrap(), "hello");
}

/// A client's configuration, with a certificate or without.
fn client(ca: &Authority, shows: Option<&PeerTls>) -> rustls::ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca.path("ca.pem")).unwrap()).unwrap();
    let provider = coracle_tls::provider();
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let mut config = match shows {
        None => builder.with_no_client_auth(),
        Some(tls) => builder
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_file(&tls.certificate).unwrap()],
                PrivateKeyDer::from_pem_file(&tls.key).unwrap(),
            )
            .unwrap(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
}

/// Connects to a client port. Returns the client's common name as the server sees it, or the handshake error.
pub async fn edge(
    server: &ClientPortTls,
    client: rustls::ClientConfig,
) -> Result<Option<String>, std::io::Error> {
    let listener = listen().await;
    let address = listener.local_addr().unwrap();
    let acceptor = Acceptor::new(Keyring::new(server.read().unwrap()));
    let connector = Connector::tls(Arc::new(client));
    let serve = async {
        let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await?;
        assert_eq!(stream.protocol(), Some(&b"h2"[..]));
        assert!(stream.tcp().nodelay().unwrap());
        stream.write_all(b"welcome").await?;
        stream.shutdown().await?;
        Ok(stream.common_name())
    };
    let dial = async {
        let tcp = TcpStream::connect(address).await.unwrap();
        let mut received = String::new();
        if let Ok(mut stream) = connector.connect("127.0.0.1:1", tcp).await {
            let _ = stream.read_to_string(&mut received).await;
        }
        received
    };
    let both = async { tokio::join!(serve, dial) };
    let (outcome, received) = tokio::time::timeout(Duration::from_secs(30), both).await.unwrap();
    assert_eq!(received == "welcome", outcome.is_ok());
    outcome
}

#[tokio::test]
async fn client_port_verifies_certificates_according_to_its_mode() {
    let ca = Authority::new();
    let foreign = Authority::new();
    let server = ca.certify("server", "127.0.0.1");
    let ann = ca.certify("ann", "ann.example");
    let eve = foreign.certify("eve", "eve.example");
    let edge_tls = |client_auth| ClientPortTls {
        tls12_ciphers: None,
        certificate: server.certificate.clone(),
        key: server.key.clone(),
        client_ca: Some(ca.path("ca.pem")),
        client_crl: None,
        client_auth,
    };
    for (auth, nobody_is_let_in) in
        [(ClientAuth::None, true), (ClientAuth::Optional, true), (ClientAuth::Required, false)]
    {
        let tls = edge_tls(auth);
        let nobody = edge(&tls, client(&ca, None)).await;
        assert_eq!(nobody.is_ok(), nobody_is_let_in, "{auth:?} {nobody:?}");
        assert_eq!(nobody.unwrap_or_default(), None);
        let known = edge(&tls, client(&ca, Some(&ann))).await.unwrap();
        assert_eq!(known.as_deref(), (auth != ClientAuth::None).then_some("ann"), "{auth:?}");
        let foreign_node = edge(&tls, client(&ca, Some(&eve))).await;
        assert_eq!(foreign_node.is_ok(), auth == ClientAuth::None, "{auth:?} {foreign_node:?}");
    }
}

#[tokio::test]
async fn client_port_continues_the_key_exchange_that_the_client_has_begun() {
    let ca = Authority::new();
    let PeerTls { certificate, key, .. } = ca.certify("server", "127.0.0.1");
    let client_auth = ClientAuth::None;
    let tls = ClientPortTls {
        certificate,
        key,
        client_ca: None,
        client_crl: None,
        client_auth,
        tls12_ciphers: None,
    };
    let acceptor = Acceptor::new(Keyring::new(tls.read().unwrap()));
    let listener = listen().await;

    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca.path("ca.pem")).unwrap()).unwrap();

    for first in 0..coracle_tls::provider().kx_groups.len() {
        let mut provider = Arc::unwrap_or_clone(coracle_tls::provider());
        provider.kx_groups.rotate_left(first);
        let builder = rustls::ClientConfig::builder_with_provider(provider.into());
        let config =
            builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots.clone());
        let connector = Connector::tls(Arc::new(config.with_no_client_auth()));

        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let accept = acceptor.accept(listener.accept().await.unwrap().0);
        let (accepted, _connected) = tokio::join!(accept, connector.connect("127.0.0.1:1", tcp));
        let Ok(Stream::Tls(stream)) = accepted else { panic!("the handshake has failed") };
        assert_eq!(stream.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full), "{first}");
    }
}

#[tokio::test]
async fn a_plain_acceptor_gives_the_same_stream() {
    let listener = listen().await;
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let mut stream = Acceptor::plain().accept(listener.accept().await.unwrap().0).await.unwrap();
    assert!(matches!(stream, Stream::Plain(_)));
    assert!(stream.tcp().nodelay().unwrap());
    assert_eq!((stream.common_name(), stream.protocol()), (None, None));
    client.write_all(b"hi").await.unwrap();
    let mut received = [0; 2];
    stream.read_exact(&mut received).await.unwrap();
    assert_eq!(&received, b"hi");
}

#[test]
fn unusable_files_are_named() {
    let ca = Authority::new();
    let one = ca.certify("one", "x");
    let two = ca.certify("two", "x");
    let missing = ca.path("missing");
    let empty = ca.path("empty");
    fs::write(&empty, "").unwrap();
    let received = |tls: &PeerTls, names: &Path, why: &str| {
        let received = TlsCredentials::for_peers(Some(tls), None, false).err().unwrap().to_string();
        assert!(received.contains(&names.display().to_string()), "{received}");
        assert!(received.contains(why), "{received}");
    };
    received(&PeerTls { certificate: missing.clone(), ..one.clone() }, &missing, "No such file");
    received(&PeerTls { key: missing.clone(), ..one.clone() }, &missing, "No such file");
    received(&PeerTls { ca: missing.clone(), ..one.clone() }, &missing, "No such file");
    received(&PeerTls { certificate: empty.clone(), ..one.clone() }, &empty, "PEM or DER");
    received(&PeerTls { key: one.certificate.clone(), ..one.clone() }, &one.certificate, "PEM or DER");
    received(&PeerTls { ca: empty.clone(), ..one.clone() }, &empty, "PEM or DER");
    received(
        &PeerTls { key: two.key.clone(), ..one.clone() },
        &one.certificate,
        "does not match the private key",
    );
    let edge = ClientPortTls {
        tls12_ciphers: None,
        certificate: one.certificate.clone(),
        key: one.key.clone(),
        client_ca: None,
        client_crl: None,
        client_auth: ClientAuth::Required,
    };
    assert!(edge.read().err().unwrap().to_string().contains("without a client CA"));
}
