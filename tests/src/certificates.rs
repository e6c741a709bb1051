//! Generates CAs, certificates and revocation lists for a test.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Once;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
    date_time_ymd,
};

/// Installs the TLS crypto provider for this process.
///
/// # Panics
/// If a provider was already installed elsewhere.
#[allow(deprecated, reason = "ring has no post-quantum key exchange, which the design accepts")]
pub fn install_crypto() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        rustls::crypto::ring::default_provider().install_default().expect("installed once");
    });
}

/// A CA and the directory for its files.
pub struct TestCa {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: PathBuf,
    name: String,
}

/// A certificate with its key, as files.
#[derive(Clone, Debug)]
pub struct TestCertificate {
    pub certificate: PathBuf,
    pub key: PathBuf,
    serial: u64,
}

impl TestCertificate {
    /// Returns the certificate and key as one PEM document.
    ///
    /// # Panics
    /// If the files cannot be read.
    #[must_use]
    pub fn pem(&self) -> Vec<u8> {
        [fs::read(&self.certificate).expect("certificate"), fs::read(&self.key).expect("key")].concat()
    }
}

impl TestCa {
    /// # Panics
    /// If the CA cannot be created.
    #[must_use]
    pub fn new(folder: &Path, name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issuer =
            CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("an authority");
        fs::create_dir_all(folder).expect("a folder");
        fs::write(folder.join(format!("{name}.pem")), issuer.pem()).expect("a file");
        Self { issuer, folder: folder.to_owned(), name: name.to_owned() }
    }

    /// Returns the path of the CA's certificate.
    #[must_use]
    pub fn file(&self) -> PathBuf {
        self.folder.join(format!("{}.pem", self.name))
    }

    /// Issues a server and client certificate for 127.0.0.1 and localhost.
    #[must_use]
    pub fn issue(&self, name: &str) -> TestCertificate {
        self.issue_with(name, |_| {})
    }

    /// Issues a certificate that expired in 2001.
    #[must_use]
    pub fn issue_expired(&self, name: &str) -> TestCertificate {
        self.issue_with(name, |params| {
            params.not_before = date_time_ymd(2000, 1, 1);
            params.not_after = date_time_ymd(2001, 1, 1);
        })
    }

    /// Issues a certificate that expires on January 1 of `year`.
    #[must_use]
    pub fn issue_until(&self, name: &str, year: i32) -> TestCertificate {
        self.issue_with(name, |params| params.not_after = date_time_ymd(year, 1, 1))
    }

    /// Writes the CA's revocation list, always to the same file.
    #[must_use]
    pub fn revoke(&self, revoked: &[&TestCertificate]) -> PathBuf {
        self.revoke_until(2100, revoked)
    }

    /// Like [`Self::revoke`], with the list's next update due in `year`.
    ///
    /// # Panics
    /// If the list cannot be created.
    #[must_use]
    pub fn revoke_until(&self, year: i32, revoked: &[&TestCertificate]) -> PathBuf {
        let entry = |one: &&TestCertificate| RevokedCertParams {
            serial_number: one.serial.into(),
            revocation_time: date_time_ymd(2000, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2000, 1, 1),
            next_update: date_time_ymd(year, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let file = self.folder.join(format!("{}.crl", self.name));
        fs::write(&file, list.signed_by(&self.issuer).and_then(|list| list.pem()).expect("signed"))
            .expect("a file");
        file
    }

    fn issue_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> TestCertificate {
        let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let mut params = CertificateParams::new(names).expect("good names");
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let serial = rand::random();
        params.serial_number = Some(SerialNumber::from(serial));
        change(&mut params);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("signed");
        let identity = TestCertificate {
            certificate: self.folder.join(format!("{name}.crt.pem")),
            key: self.folder.join(format!("{name}.key.pem")),
            serial,
        };
        fs::write(&identity.certificate, certificate.pem()).expect("a file");
        fs::write(&identity.key, key.serialize_pem()).expect("a file");
        identity
    }
}
