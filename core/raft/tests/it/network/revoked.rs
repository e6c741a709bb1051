//! Tests certificate revocation lists: which certificates they revoke, and which lists are accepted.

use std::fs;

use coracle_tls::Revoked;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationList, CertificateRevocationListParams,
    CertifiedIssuer, DnType, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls_pki_types::CertificateDer;
use tempfile::NamedTempFile;

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn params(name: &str, serial: u64, is_ca: IsCa) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial.into());
    params.is_ca = is_ca;
    params.use_authority_key_identifier_extension = true;
    params
}

fn authority(name: &str, serial: u64, above: Option<&Issuer>) -> Issuer {
    let params = params(name, serial, IsCa::Ca(BasicConstraints::Unconstrained));
    let key = KeyPair::generate().unwrap();
    match above {
        Some(above) => CertifiedIssuer::signed_by(params, key, above).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn leaf(serial: u64, by: &Issuer) -> CertificateDer<'static> {
    params("leaf", serial, IsCa::NoCa).signed_by(&KeyPair::generate().unwrap(), by).unwrap().into()
}

fn list(serials: &[u64], by: &Issuer) -> CertificateRevocationList {
    list_of(serials.iter().map(|serial| (*serial).into()), by)
}

pub fn list_of(serials: impl Iterator<Item = SerialNumber>, by: &Issuer) -> CertificateRevocationList {
    let entry = |serial_number| RevokedCertParams {
        serial_number,
        revocation_time: date_time_ymd(2000, 1, 1),
        reason_code: Some(rcgen::RevocationReason::KeyCompromise),
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2000, 1, 1),
        next_update: date_time_ymd(2001, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: serials.map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(by).unwrap()
}

fn read(bytes: impl AsRef<[u8]>, trusted: &[&Issuer]) -> Result<Revoked, String> {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, bytes).unwrap();
    let trusted: Vec<_> = trusted.iter().map(|one| one.der().clone()).collect();
    Revoked::read(file.path(), &trusted).map_err(|error| error.0)
}

#[test]
fn crl_revokes_only_certificates_of_its_own_ca() {
    let [old, new, other] = ["ours", "ours", "other"].map(|name| authority(name, 1, None));
    let lists = [list(&[7, 0x80], &old), list(&[8], &new), list(&[9], &old)].map(|one| one.pem().unwrap());
    let revoked = read(lists.concat(), &[&new, &old, &other]).unwrap();
    let of = |by| [7, 8, 9, 0x80].map(|serial| revoked.any([&leaf(serial, by)]));
    assert_eq!(
        [of(&old), of(&new), of(&other)],
        [[true, false, true, true], [false, true, false, false], [false; 4]]
    );
    assert_eq!(revoked.next_update(), Some(978_307_200));
}

#[test]
fn revoking_a_ca_revokes_its_certificates() {
    let root = authority("root", 1, None);
    let [bad, good] = [("bad", 2), ("good", 3)].map(|(name, serial)| authority(name, serial, Some(&root)));
    let der = list(&[2], &root);
    let parsed = read(der.der(), &[&root]).unwrap();
    assert!(parsed.any([&leaf(5, &bad), bad.der()]));
    assert!(!parsed.any([&leaf(5, &good), good.der()]));
    let listed = read(der.der(), &[&root, &bad, &good]).unwrap();
    assert!(listed.any([&leaf(5, &bad)]));
    assert!(!listed.any([&leaf(5, &good)]));
}

#[test]
fn only_complete_crls_of_trusted_cas_are_accepted() {
    let [ours, alike] = ["ours", "ours"].map(|name| authority(name, 1, None));
    let pem = list(&[7], &ours).pem().unwrap();
    for (text, why) in [
        (list(&[], &alike).pem().unwrap(), "not signed by a trusted CA"),
        (pem.clone() + &pem[..100], "PEM or DER"),
        (format!("{pem}\u{feff}{pem}"), "PEM or DER"),
        (ours.pem(), "PEM or DER"),
        (String::new(), "PEM or DER"),
    ] {
        let error_text = read(text, &[&ours]).unwrap_err();
        assert!(error_text.contains(why), "{error_text}");
    }
    let whole = list(&[7, 8], &ours).der().to_vec();
    let mut random = StdRng::seed_from_u64(1);
    let seven = leaf(7, &ours);
    for _ in 0..1000 {
        let mut junk = whole.clone();
        let at = random.random_range(0..whole.len());
        match random.random_range(0..8_u8) {
            0 => junk.truncate(at),
            1 => junk.insert(at, random.random()),
            _ => junk[at] = random.random(),
        }
        assert!(read(junk, &[&ours]).ok().is_none_or(|revoked| revoked.any([&seven])));
    }
}
