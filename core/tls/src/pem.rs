//! Reads certificates, keys and revocation lists from PEM or DER files.

use std::path::Path;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::certificate::Facts;
use crate::{TlsError, unusable};

pub(crate) const LIST: &str = "the revocation list";
/// The first byte of a DER file.
const DER_SEQUENCE: u8 = 0x30;
const BEGIN: &str = "-----BEGIN ";
const BEGIN_IN_BASE64: &str = "LS0tLS1";
/// The parser's own errors are not shown, because they can quote the file.
const HINT: &str = "it is not in the file as complete, unencrypted PEM or DER; convert it with `openssl x509`, \
    `openssl pkey`, `openssl crl` or `openssl pkcs12 -nodes`";

/// Reads the certificates in a file. The result is never empty.
///
/// # Errors
/// If the file cannot be read, is damaged, or contains no certificate.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read("the certificate", path, |bytes| {
        let found: Vec<CertificateDer<'_>> = sections_or_der(bytes)?;
        found.iter().all(|certificate| Facts::of(certificate).is_some()).then_some(found)
    })
}

/// Reads the first private key in a file.
pub(crate) fn key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    read("the private key", path, |bytes| {
        PrivateKeyDer::from_pem_slice(bytes).ok().or_else(|| bytes.to_vec().try_into().ok())
    })
}

/// Reads the revocation lists in a file. The result is never empty.
pub(crate) fn revocations(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    read(LIST, path, |bytes| {
        // The parser skips a section that does not start its line, which would let revoked certificates in.
        let begun = String::from_utf8_lossy(bytes).matches("-----BEGIN X509 CRL").count();
        sections_or_der(bytes).filter(|lists| lists.len() >= begun)
    })
}

fn sections_or_der<T: PemObject + From<Vec<u8>>>(bytes: &[u8]) -> Option<Vec<T>> {
    let sections: Vec<T> = T::pem_slice_iter(bytes).collect::<Result<_, _>>().ok()?;
    if sections.is_empty() {
        (bytes.first() == Some(&DER_SEQUENCE)).then(|| vec![bytes.to_vec().into()])
    } else {
        Some(sections)
    }
}

fn read<T>(what: &str, path: &Path, take: impl Fn(&[u8]) -> Option<T>) -> Result<T, TlsError> {
    let name = path.to_string_lossy();
    if name.contains(BEGIN) || name.starts_with(BEGIN_IN_BASE64) {
        // Do not echo the argument, because it may be a private key.
        return Err(TlsError(format!("cannot use {what}: expected a file name, but got PEM data")));
    }
    let bytes = std::fs::read(path).map_err(|error| unusable(what, path, error))?;
    // The parser would skip the first section after a byte-order mark.
    take(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes))
        .ok_or_else(|| unusable(what, path, HINT))
}
