//! Tests TLS: only the given CA is trusted, and the client certificate is presented.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coracle_client::{Coracle, Error, TlsOptions};
use coracle_test_support::wait;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;

use crate::fake::{Fake, Reply, serve, start_clock};

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: rcgen::Certificate,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();
        Self { issuer: Issuer::new(params, key), certificate }
    }

    fn sign(&self, name: &str) -> (rcgen::Certificate, KeyPair) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        (params.signed_by(&key, &self.issuer).unwrap(), key)
    }
}

/// Starts a TLS server signed by `authority` that requires client certificates from the same CA.
async fn start(authority: &Authority) -> String {
    start_clock();
    let provider = coracle_tls::provider();
    let mut roots = RootCertStore::empty();
    roots.add(authority.certificate.der().clone()).unwrap();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider)).build().unwrap();
    let (certificate, key) = authority.sign("127.0.0.1");
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(
            vec![CertificateDer::from(certificate)],
            PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        )
        .unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            stream.set_nodelay(true).unwrap();
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let stream = acceptor.accept(stream).await.ok()?;
                let script = |_: &crate::fake::Request| Reply::json(200, r#"{"version":"9","api":"v1"}"#);
                serve(stream, Arc::new(Mutex::new(script)), Arc::default()).await
            });
        }
    });
    url
}

#[tokio::test]
async fn mutual_tls_verifies_server_and_client() {
    let ours = Authority::new();
    let foreign = Authority::new();
    let url = start(&ours).await;
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: String| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        Some(path)
    };
    let (certificate, key) = ours.sign("client");
    let ca_file = file("ca.pem", ours.certificate.pem());
    let cert_file = file("cert.pem", certificate.pem());
    let key_file = file("key.pem", key.serialize_pem());
    let foreign_ca = file("foreign.pem", foreign.certificate.pem());
    let connect = |tls| {
        let builder = Coracle::builder().endpoints([&url]).tls(tls);
        builder.deadline(Duration::from_mins(1)).build()
    };

    let all = TlsOptions { ca_file: ca_file.clone(), cert_file: cert_file.clone(), key_file };
    assert_eq!(connect(all.clone()).unwrap().version().await.unwrap().version, "9");

    let anonymous = TlsOptions { ca_file, ..TlsOptions::default() };
    let error = connect(anonymous).unwrap().version().await.unwrap_err();
    assert!(error.to_string().contains("requires a client certificate"), "{error}");

    let distrusting = TlsOptions { ca_file: foreign_ca, ..all.clone() };
    let patient = connect(distrusting).unwrap();
    let start = tokio::time::Instant::now();
    let error = patient.version().await.unwrap_err();
    assert!(matches!(&error, Error::Tls(detail) if detail.contains("certificate")), "{error}");
    assert!(start.elapsed() < Duration::from_secs(5), "no patience with what stays the same");

    for unusable in [
        TlsOptions { key_file: None, ..all.clone() },
        TlsOptions { ca_file: Some("/nonexistent".into()), ..all.clone() },
        TlsOptions { ca_file: file("empty.pem", String::new()), ..all.clone() },
        TlsOptions { key_file: cert_file, ..all },
    ] {
        assert!(matches!(connect(unusable), Err(Error::Tls(_))));
    }
}

#[tokio::test]
async fn replaced_files_are_loaded_once_they_fit_together() {
    let ours = Authority::new();
    let foreign = Authority::new();
    let url = start(&ours).await;
    let folder = tempfile::tempdir().unwrap();
    let [ca, cert, key] = ["ca", "cert", "key"].map(|name| folder.path().join(name));
    let [old, new] = [&foreign, &ours].map(|authority| authority.sign("client"));
    let write = |file, text: String| std::fs::write(file, text).unwrap();
    write(&ca, foreign.certificate.pem());
    write(&cert, old.0.pem());
    write(&key, old.1.serialize_pem());
    let tls =
        TlsOptions { ca_file: Some(ca.clone()), cert_file: Some(cert.clone()), key_file: Some(key.clone()) };
    let client = Coracle::builder().endpoints([&url]).tls(tls).build().unwrap();
    write(&ca, ours.certificate.pem());
    write(&cert, new.0.pem());
    assert!(matches!(client.version().await, Err(Error::Tls(_))));
    write(&key, new.1.serialize_pem());
    assert_eq!(client.version().await.unwrap().version, "9");
}

/// Programs may delete these files after reading them, or drop the permission to read them.
#[test]
#[ignore = "slow tier: cleanup at shutdown has one second of real time"]
fn cleanup_at_runtime_shutdown_does_not_reread_certificate_files() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let of_server = runtime();
    let of_client = runtime();
    let session = format!(r#"{{"id":"{}","ttl":"10m","valid_for":"10m","revision":1}}"#, crate::sessions::ID);
    let server = of_server.block_on(Fake::start_in_real_time(move |_| Reply::json(200, &session)));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, Authority::new().certificate.pem()).unwrap();
    let tls = TlsOptions { ca_file: Some(file.path().into()), ..TlsOptions::default() };
    let client = Coracle::builder().endpoints([&server.url]).tls(tls).build().unwrap();
    let session = of_client.block_on(client.session().open()).unwrap();
    drop((file, of_client, session));
    of_server.block_on(wait::until("it is closed", async || {
        server.seen().iter().any(|seen| seen.method == "DELETE")
    }));
}
