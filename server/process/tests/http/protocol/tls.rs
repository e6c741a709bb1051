//! Tests of certificates on the client port, and of HTTP/2 with and without TLS.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use coracle_server::Config;
use coracle_server::config::ClientAuth;
use coracle_test_support::wait::TIMEOUT;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use rustls::RootCertStore;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::support::client::request;
use crate::support::server::{TestServer, start};

/// A CA that signs server and client certificates.
struct TestCa(CertifiedIssuer<'static, KeyPair>);

impl TestCa {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Returns a certificate and its key in PEM.
    fn sign(&self, name: &str) -> (String, String) {
        self.sign_until(name, 4000)
    }

    /// Returns a certificate that expires at the beginning of `year`, and its key in PEM.
    fn sign_until(&self, name: &str, year: i32) -> (String, String) {
        let mut params =
            CertificateParams::new(vec!["localhost".to_owned(), "127.0.0.1".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(name.as_bytes().to_vec().into());
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.0).unwrap().pem(), key.serialize_pem())
    }

    /// Returns a revocation list in PEM. A certificate's serial number is its name.
    fn revoke(&self, name: &str) -> String {
        let entry = rcgen::RevokedCertParams {
            serial_number: name.as_bytes().to_vec().into(),
            revocation_time: rcgen::date_time_ymd(2000, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = rcgen::CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2000, 1, 1),
            next_update: rcgen::date_time_ymd(4000, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![entry],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0).unwrap().pem().unwrap()
    }

    fn connector(&self, client: Option<(&str, &str)>, protocols: &[&[u8]]) -> TlsConnector {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let provider = coracle_tls::provider();
        let builder = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let mut config = match client {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => builder
                .with_client_auth_cert(
                    vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()],
                    PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
                )
                .unwrap(),
        };
        config.alpn_protocols = protocols.iter().map(|p| p.to_vec()).collect();
        Arc::new(config).into()
    }
}

async fn secure(authority: &TestCa, directory: &Path, auth: ClientAuth) -> TestServer {
    secure_with(authority, directory, auth, |_| {}).await
}

async fn secure_with(
    authority: &TestCa,
    directory: &Path,
    auth: ClientAuth,
    change: impl FnOnce(&mut Config),
) -> TestServer {
    let (certificate, key) = authority.sign("server");
    let cert_file = directory.join("s.pem");
    let key_file = directory.join("s.key");
    let ca_file = directory.join("ca.pem");
    std::fs::write(&cert_file, certificate).unwrap();
    std::fs::write(&key_file, key).unwrap();
    std::fs::write(&ca_file, authority.0.pem()).unwrap();
    start(|config| {
        config.tls_cert = Some(cert_file);
        config.tls_key = Some(key_file);
        config.tls_client_ca = (auth != ClientAuth::None).then_some(ca_file);
        config.tls_client_auth = auth;
        change(config);
    })
    .await
}

async fn connect(address: SocketAddr, connector: &TlsConnector) -> std::io::Result<TlsStream<TcpStream>> {
    let tcp = TcpStream::connect(address).await?;
    connector.connect(ServerName::try_from("localhost").unwrap(), tcp).await
}

/// Starts a node that requests client certificates, and two plaintext proxies to it. One proxy presents no
/// certificate, and the other presents that of the user `ann`.
pub async fn behind_proxies(directory: &Path) -> (TestServer, [SocketAddr; 2]) {
    let authority = TestCa::new();
    let server = secure_with(&authority, directory, ClientAuth::Optional, |it| it.tls_client_cn = true).await;
    let (certificate, key) = authority.sign("ann");
    let node = server.address;
    let proxy = async |connector: TlsConnector| {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let mut far = connect(node, &connector).await.unwrap();
                far.get_ref().0.set_nodelay(true).unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
            }
        });
        address
    };
    let nobody = proxy(authority.connector(None, &[])).await;
    (server, [nobody, proxy(authority.connector(Some((&certificate, &key)), &[])).await])
}

/// Sends one HTTP/1.1 request. Returns the whole response as text, which is empty if the server rejected the client.
async fn ask(address: SocketAddr, connector: &TlsConnector, method: &str, path: &str, body: &[u8]) -> String {
    let Ok(mut stream) = connect(address, connector).await else { return String::new() };
    let mut answer = Vec::new();
    let bytes = request(method, path, &[("Connection", "close"), ("Idempotency-Key", path)], body);
    if stream.write_all(&bytes).await.is_ok() {
        let _ = stream.read_to_end(&mut answer).await;
    }
    String::from_utf8(answer).unwrap()
}

#[tokio::test]
async fn certificates_are_optional_and_name_the_principal() {
    let authority = TestCa::new();
    let directory = tempfile::tempdir().unwrap();
    let server = secure(&authority, directory.path(), ClientAuth::Optional).await;
    let (certificate, key) = authority.sign("ann");
    let ann = authority.connector(Some((&certificate, &key)), &[]);
    let (certificate, key) = authority.sign("bob");
    let bob = authority.connector(Some((&certificate, &key)), &[]);
    let nobody = authority.connector(None, &[]);
    let put = |connector, value: &'static [u8]| ask(server.address, connector, "PUT", "/v1/kv/k", value);
    assert!(put(&ann, b"1").await.starts_with("HTTP/1.1 201"));
    // Idempotency keys belong to who sends them: the same key of another principal is another call.
    assert!(put(&nobody, b"2").await.starts_with("HTTP/1.1 200"));
    let other = put(&bob, b"bob").await;
    assert!(other.starts_with("HTTP/1.1 200"), "{other}");
    assert!(!other.contains("idempotency-replayed"), "{other}");
    let again = put(&ann, b"1").await;
    assert!(again.starts_with("HTTP/1.1 201"), "{again}");
    assert!(again.contains("idempotency-replayed: true"), "{again}");
    assert!(put(&ann, b"3").await.starts_with("HTTP/1.1 422"));
    assert!(ask(server.address, &ann, "GET", "/v1/kv/k", b"").await.ends_with("\r\n\r\nbob"));
}

#[tokio::test]
async fn client_certificates_are_checked_according_to_the_mode() {
    let authority = TestCa::new();
    let foreign = TestCa::new();
    let presenting =
        |(certificate, key): (String, String)| authority.connector(Some((&certificate, &key)), &[]);
    for (mode, auth) in
        [("none", ClientAuth::None), ("optional", ClientAuth::Optional), ("required", ClientAuth::Required)]
    {
        let directory = tempfile::tempdir().unwrap();
        let server = secure(&authority, directory.path(), auth).await;
        // A client sends its certificate only if the server requests one.
        let ignored = auth == ClientAuth::None;
        for (case, connector, accepted) in [
            ("no certificate", authority.connector(None, &[]), auth != ClientAuth::Required),
            ("valid", presenting(authority.sign("ann")), true),
            ("another CA", presenting(foreign.sign("eve")), ignored),
            ("expired", presenting(authority.sign_until("old", 2001)), ignored),
        ] {
            let answer = ask(server.address, &connector, "GET", "/livez", b"").await;
            assert_eq!(answer.starts_with("HTTP/1.1 200"), accepted, "{mode}, {case}: {answer}");
        }
    }
}

#[tokio::test]
async fn the_user_is_the_alternative_name_unless_common_names_are_enabled() {
    let authority = TestCa::new();
    let client = |common: &str, names: &[SanType]| {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.distinguished_name.push(DnType::CommonName, common);
        params.subject_alt_names = names.to_vec();
        let certificate = params.signed_by(&key, &authority.0).unwrap().pem();
        authority.connector(Some((&certificate, &key.serialize_pem())), &[])
    };
    let host = |it: &str| SanType::DnsName(it.try_into().unwrap());
    let uri = |it: &str| SanType::URI(it.try_into().unwrap());
    for common_counts in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let server = secure_with(&authority, directory.path(), ClientAuth::Optional, |it| {
            it.tls_client_cn = common_counts;
        })
        .await;
        let nobody = authority.connector(None, &[]);
        for user in ["ann", "web.example", "bob@example.org", "spiffe:%2F%2Fa%2Fb", "127.0.0.1", "localhost"]
        {
            ask(server.address, &nobody, "PUT", &format!("/v1/auth/users/{user}"), b"").await;
        }
        let init = format!(r#"{{"token":"cor_{}"}}"#, "a".repeat(43));
        assert!(
            ask(server.address, &nobody, "POST", "/v1/auth/init", init.as_bytes())
                .await
                .starts_with("HTTP/1.1 201")
        );
        for (connector, expected_text) in [
            (client("ann", &[host("other"), host("web.example")]), "\"user:web.example\""),
            (
                client("x", &[SanType::Rfc822Name("bob@example.org".try_into().unwrap())]),
                "\"user:bob@example.org\"",
            ),
            (client("x", &[uri("spiffe://a/b")]), "\"user:spiffe://a/b\""),
            (client("x", &[uri("coracle:user:ann")]), "\"user:ann\""),
            (client("ann", &[]), if common_counts { "\"user:ann\"" } else { "only with --tls-client-cn" }),
            (client("user:ann", &[]), "HTTP/1.1 401"),
            (client("cluster", &[]), "HTTP/1.1 401"),
            (client("x", &[SanType::IpAddress([127, 0, 0, 1].into())]), "HTTP/1.1 401"),
            (nobody, "HTTP/1.1 401"),
        ] {
            let answer = ask(server.address, &connector, "GET", "/v1/auth/me", b"").await;
            assert!(answer.contains(expected_text), "{expected_text}: {answer}");
        }
    }
}

#[tokio::test]
async fn the_certificate_of_a_trusted_proxy_does_not_identify_its_clients() {
    let authority = TestCa::new();
    let directory = tempfile::tempdir().unwrap();
    let server = secure_with(&authority, directory.path(), ClientAuth::Required, |config| {
        config.tls_client_cn = true;
        config.trusted_proxy = "127.0.0.1".parse().unwrap();
    })
    .await;
    let (certificate, key) = authority.sign("ann");
    let proxy = authority.connector(Some((&certificate, &key)), &[]);
    ask(server.address, &proxy, "PUT", "/v1/auth/users/ann", b"").await;
    assert!(ask(server.address, &proxy, "GET", "/v1/auth/me", b"").await.contains("\"user:ann\""));
    for client in ["192.0.2.1", "unknown"] {
        let mut stream = connect(server.address, &proxy).await.unwrap();
        let mut response = Vec::new();
        let headers = [("Connection", "close"), ("X-Forwarded-For", client)];
        stream.write_all(&request("GET", "/v1/auth/me", &headers, b"")).await.unwrap();
        let _ = stream.read_to_end(&mut response).await;
        let response = String::from_utf8(response).unwrap();
        assert!(response.contains(r#""principal":"anonymous""#), "{response}");
    }
}

#[tokio::test]
async fn required_certificates_are_required() {
    let authority = TestCa::new();
    let foreign = TestCa::new();
    let directory = tempfile::tempdir().unwrap();
    let server = secure(&authority, directory.path(), ClientAuth::Required).await;
    let (certificate, key) = authority.sign("ann");
    let ann = authority.connector(Some((&certificate, &key)), &[]);
    assert!(ask(server.address, &ann, "GET", "/version", b"").await.starts_with("HTTP/1.1 200"));
    let (certificate, key) = foreign.sign("ann");
    for refused in [authority.connector(None, &[]), authority.connector(Some((&certificate, &key)), &[])] {
        assert_eq!(ask(server.address, &refused, "GET", "/version", b"").await, "");
    }
    // Plain HTTP on the TLS port is told so, and hurts nobody.
    let mut plain = crate::support::client::Client::connect(server.address).await;
    plain.send(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
    assert!(plain.head().await.is_some());
    assert!(ask(server.address, &ann, "GET", "/version", b"").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_revoked_certificate_loses_its_connection_and_gets_no_new_one() {
    let authority = TestCa::new();
    let directory = tempfile::tempdir().unwrap();
    let list = directory.path().join("ca.crl");
    std::fs::write(&list, authority.revoke("bob")).unwrap();
    let with_list = |config: &mut Config| config.tls_client_crl = Some(list.clone());
    let server = secure_with(&authority, directory.path(), ClientAuth::Required, with_list).await;
    let (certificate, key) = authority.sign("ann");
    // It keeps the tickets with which it could resume a TLS session without showing the certificate.
    let ann = authority.connector(Some((&certificate, &key)), &[]);
    assert!(ask(server.address, &ann, "GET", "/livez", b"").await.starts_with("HTTP/1.1 200"));
    let mut watch = connect(server.address, &ann).await.unwrap();
    assert_eq!(watch.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full));
    watch.write_all(&request("GET", "/v1/kv/a?watch=true", &[], b"")).await.unwrap();
    let mut status = [0; 12];
    watch.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");

    std::fs::write(&list, authority.revoke("ann")).unwrap();
    let mut rest = Vec::new();
    let closed = tokio::time::timeout(TIMEOUT, watch.read_to_end(&mut rest)).await;
    assert!(closed.is_ok(), "the connection is still open");
    assert_eq!(ask(server.address, &ann, "GET", "/livez", b"").await, "");
}

#[tokio::test]
async fn invalid_certificate_files_are_named() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("nonsense.pem"), "nonsense").unwrap();
    for name in ["missing.pem", "nonsense.pem"] {
        let file = directory.path().join(name);
        let mut config = coracle_server::Config::default();
        config.data = directory.path().join("data");
        config.listen = "127.0.0.1:0".parse().unwrap();
        config.peer_listen = config.listen;
        config.tls_cert = Some(file.clone());
        config.tls_key = Some(file.clone());
        let Err(error) = coracle_server::Server::start(config).await else {
            panic!("started without a certificate")
        };
        assert!(error.to_string().contains(file.to_str().unwrap()), "{error}");
        assert!(!directory.path().join("data").exists(), "nothing was changed");
    }
}

/// `alias_status` is the status of a request for a host name that the node does not know.
async fn over_h2(
    io: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static,
    alias_status: u16,
) {
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(io)).await.unwrap();
    let connection = tokio::spawn(connection);
    let mut calls = Vec::new();
    for i in 0..50 {
        let request = http::Request::put(format!("http://localhost/v1/kv/h2/{i}"))
            .body(Full::new(bytes::Bytes::from_static(b"multiplexed")))
            .unwrap();
        calls.push(sender.send_request(request));
    }
    for call in calls {
        assert_eq!(call.await.unwrap().status(), 201);
    }
    let request = http::Request::get("http://localhost/v1/kv/h2/7").body(Full::default()).unwrap();
    let answer = sender.send_request(request).await.unwrap();
    assert_eq!(answer.into_body().collect().await.unwrap().to_bytes(), "multiplexed");
    let request = http::Request::get("http://evil.example/v1/kv/h2/7").body(Full::default()).unwrap();
    assert_eq!(sender.send_request(request).await.unwrap().status(), alias_status);
    drop(sender);
    let _ = connection.await;
}

#[tokio::test]
async fn http2_works_on_both_ports() {
    let server = start(|_| {}).await;
    over_h2(TcpStream::connect(server.address).await.unwrap(), 421).await;
    let authority = TestCa::new();
    let directory = tempfile::tempdir().unwrap();
    let server = secure(&authority, directory.path(), ClientAuth::None).await;
    let stream = connect(server.address, &authority.connector(None, &[b"h2"])).await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    over_h2(stream, 200).await;
}
