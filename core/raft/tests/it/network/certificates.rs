//! Tests the kinds of certificates and PEM files that operators have in practice.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use coracle_raft::transport::tls::{ClientAuth, ClientPortTls, PeerTls, TlsCredentials};
use coracle_tls::{Facts, Identity, Refusal, Trust, certificates};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    date_time_ymd,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::PrivateKeyDer;

use super::tls::{Authority, assert_unreachable, attempt, edge};

/// Creates a self-signed certificate like `openssl req -x509` does, which is also its own CA.
fn self_signed(folder: &Authority, name: &str, change: fn(&mut CertificateParams)) -> PeerTls {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "127.0.0.1");
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    let file = folder.path(name);
    fs::write(&file, key.serialize_pem() + &params.self_signed(&key).unwrap().pem()).unwrap();
    PeerTls { certificate: file.clone(), key: file.clone(), ca: file, crl: None }
}

fn text(file: &Path) -> String {
    fs::read_to_string(file).unwrap()
}

#[tokio::test]
async fn directly_trusted_certificate_needs_no_ca() {
    let ca = Authority::new();
    let signed = ca.certify("signed", "127.0.0.1");
    for tls in [
        self_signed(&ca, "plain", |_| {}),
        self_signed(&ca, "nameless", |it| it.subject_alt_names.clear()),
        self_signed(&ca, "endless", |it| it.not_after = date_time_ymd(9999, 12, 31)),
        PeerTls { ca: signed.certificate.clone(), ..signed },
    ] {
        attempt(Some(&tls), Some(&tls)).await.unwrap();
    }
}

#[tokio::test]
async fn directly_trusted_certificate_is_checked_for_validity_host_and_usage() {
    let ca = Authority::new();
    let good = self_signed(&ca, "good", |_| {});
    let elsewhere = |it: &mut CertificateParams| {
        it.subject_alt_names = vec![rcgen::SanType::IpAddress([127, 0, 0, 2].into())];
    };
    let nameless = |it: &mut CertificateParams| {
        it.subject_alt_names.clear();
        it.distinguished_name.push(DnType::CommonName, "other");
    };
    let for_mail =
        |it: &mut CertificateParams| it.extended_key_usages.push(ExtendedKeyUsagePurpose::EmailProtection);
    for (bad, as_server, as_client) in [
        (
            self_signed(&ca, "a", |it| it.not_after = date_time_ymd(2001, 1, 1)),
            "expired at 2001",
            Some("expired"),
        ),
        (
            self_signed(&ca, "b", |it| it.not_before = date_time_ymd(3000, 1, 1)),
            "before 3000",
            Some("not valid yet"),
        ),
        (self_signed(&ca, "c", for_mail), "not valid for this purpose", Some("clientauth")),
        (self_signed(&ca, "d", elsewhere), "names 127.0.0.2", None),
        (self_signed(&ca, "e", nameless), "names no host", None),
    ] {
        let verifier = PeerTls { ca: bad.ca.clone(), ..good.clone() };
        let bad = PeerTls { ca: good.ca.clone(), ..bad };
        assert_unreachable(&attempt(Some(&verifier), Some(&bad)).await, as_server);
        if let Some(as_client) = as_client {
            assert_unreachable(&attempt(Some(&bad), Some(&verifier)).await, as_client);
        }
    }
    let alike = PeerTls { ca: good.ca.clone(), ..self_signed(&ca, "alike", |_| {}) };
    assert_unreachable(&attempt(Some(&good), Some(&alike)).await, "not trusted");
    assert_unreachable(&attempt(Some(&alike), Some(&good)).await, "rejects our certificate");
}

#[tokio::test]
async fn trusted_non_ca_certificate_cannot_sign_others() {
    let folder = Authority::new();
    let good = self_signed(&folder, "good", |_| {});
    let named = |name: &str, is_ca: IsCa| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = is_ca;
        params
    };
    let new_key = || KeyPair::generate().unwrap();
    let root = CertifiedIssuer::self_signed(named("root", IsCa::NoCa), new_key()).unwrap();
    let silent = CertifiedIssuer::signed_by(named("alice", IsCa::NoCa), new_key(), &root).unwrap();
    let marked = CertifiedIssuer::self_signed(named("bob", IsCa::ExplicitNoCa), new_key()).unwrap();
    for (listed, may_sign) in [(root, true), (silent, false), (marked, false)] {
        let key = new_key();
        let file = folder.path("admin");
        let signed = named("admin", IsCa::NoCa).signed_by(&key, &listed).unwrap();
        fs::write(&file, key.serialize_pem() + &signed.pem()).unwrap();
        let admin = PeerTls { certificate: file.clone(), key: file, ..good.clone() };
        let verifier = PeerTls { ca: folder.path("listed"), ..good.clone() };
        fs::write(&verifier.ca, listed.pem()).unwrap();
        assert_eq!(attempt(Some(&verifier), Some(&admin)).await.is_ok(), may_sign);
        assert_eq!(attempt(Some(&admin), Some(&verifier)).await.is_ok(), may_sign);
    }
}

#[tokio::test]
async fn trusted_certificate_is_rejected_without_its_private_key() {
    let ca = Authority::new();
    let tls = self_signed(&ca, "good", |_| {});
    let own = Identity::read(&tls.certificate, &tls.key).unwrap();
    let trust = Trust::read([&tls.ca]).unwrap();
    let mut client = trust.client(Some(&own), &[&rustls::version::TLS13]).unwrap();
    client.alpn_protocols = vec![b"h2".to_vec()];
    let chain = certificates(&tls.certificate).unwrap();
    let server = ClientPortTls {
        tls12_ciphers: None,
        certificate: tls.certificate,
        key: tls.key,
        client_ca: Some(tls.ca),
        client_crl: None,
        client_auth: ClientAuth::Required,
    };
    edge(&server, client.clone()).await.unwrap();
    let other = PrivateKeyDer::try_from(KeyPair::generate().unwrap().serialize_der()).unwrap();
    let other = coracle_tls::provider().key_provider.load_private_key(other).unwrap();
    client.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, other)));
    edge(&server, client).await.unwrap_err();
}

#[tokio::test]
async fn pem_files_may_have_comments_and_windows_line_endings() {
    let ways: [fn(&str) -> Vec<u8>; 2] =
        [|text| text.replace('\n', "\r\n").into(), |text| [b"subject=caf\xe9\n", text.as_bytes()].concat()];
    for save in ways {
        let ca = Authority::new();
        let tls = ca.certify("one", "127.0.0.1");
        // A chain in the wrong order.
        fs::write(&tls.certificate, text(&tls.ca) + &text(&tls.certificate)).unwrap();
        for file in [&tls.certificate, &tls.key, &tls.ca] {
            fs::write(file, save(&text(file))).unwrap();
        }
        attempt(Some(&tls), Some(&tls)).await.unwrap();
    }
}

#[test]
fn an_unusable_file_is_named_with_a_hint_and_never_quoted() {
    let ca = Authority::new();
    let tls = ca.certify("one", "x");
    let certificate = text(&tls.certificate);
    let key = text(&tls.key);
    let secret = key.lines().nth(1).unwrap();
    for (file, content) in [
        (&tls.key, key.replace(" PRIVATE", " ENCRYPTED PRIVATE")),
        (&tls.key, key.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n", 1)),
        (&tls.key, key.replace('\n', " ")),
        (&tls.certificate, certificate.replace("ATE-", "ATE REQUEST-")),
        (&tls.certificate, certificate.replace(" CERT", " TRUSTED CERT")),
        (&tls.certificate, certificate[..200].to_owned()),
        (&tls.certificate, format!("# {certificate}")),
    ] {
        fs::write(file, content).unwrap();
        let error_text = TlsCredentials::for_peers(Some(&tls), None, false).err().unwrap().to_string();
        assert!(error_text.contains("convert it with"), "{error_text}");
        assert!(error_text.contains(file.to_str().unwrap()), "{error_text}");
        assert!(!error_text.contains(secret));
    }
}

#[test]
fn expiry_error_without_dates_has_a_readable_message() {
    let error = rustls::Error::from(rustls::CertificateError::Expired);
    assert!(Refusal::of(&error).unwrap().to_string().contains("has expired"));
}

#[test]
fn damaged_files_cause_no_panic() {
    let folder = Authority::new();
    let tls =
        self_signed(&folder, "good", |it| it.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth));
    let der = certificates(&tls.ca).unwrap()[0].to_vec();
    assert!((0..der.len()).all(|end| Facts::of(&der[..end]).is_none()));
    let file = folder.path("junk");
    let mut random = StdRng::seed_from_u64(1);
    for whole in [der, fs::read(&tls.ca).unwrap()] {
        for _ in 0..500 {
            let mut junk = whole.clone();
            for _ in 0..random.random_range(1..4_u8) {
                let at = random.random_range(0..junk.len());
                match random.random_range(0..8_u8) {
                    0 => junk.truncate(at + 1),
                    1 => junk.insert(at, random.random()),
                    _ => junk[at] = random.random(),
                }
            }
            let _ = Facts::of(&junk).and_then(|facts| facts.common_name());
            fs::write(&file, junk).unwrap();
            let _ = Identity::read(&tls.certificate, &file);
            if let Ok(trust) = Trust::read([&file])
                && let Ok(presented) = Identity::read(&file, &tls.key)
            {
                let _ = trust.objection(&presented);
            }
        }
    }
}
