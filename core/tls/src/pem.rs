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
const HINT: &str = "it is not in the file as complete, unencrypted PEM or DER; save PEM as UTF-8 \
    with each section on unindented lines of its own, or convert it with `openssl x509`, `openssl pkey`, \
    `openssl crl` or `openssl pkcs12 -nodes`";

/// Reads the certificates in a file. The result is never empty.
///
/// # Errors
/// If the file cannot be read, is damaged, or contains no certificate.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read("the certificate", path, |bytes| {
        let found: Vec<CertificateDer<'_>> = sections_or_der(bytes, "CERTIFICATE-----")?;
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
    read(LIST, path, |bytes| sections_or_der(bytes, "X509 CRL-----"))
}

/// Returns all sections whose first and last lines end with `label`, or none if the parser has skipped one.
fn sections_or_der<T: PemObject + From<Vec<u8>>>(bytes: &[u8], label: &str) -> Option<Vec<T>> {
    let sections: Vec<T> = T::pem_slice_iter(bytes).collect::<Result<_, _>>().ok()?;
    if sections.is_empty() {
        return (bytes.first() == Some(&DER_SEQUENCE)).then(|| vec![bytes.to_vec().into()]);
    }

    // It skips a section that is in UTF-16 or does not start its line, which would let revoked certificates in.
    let is_whole =
        !bytes.contains(&0) && String::from_utf8_lossy(bytes).matches(label).count() <= 2 * sections.len();
    is_whole.then_some(sections)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_section_is_skipped() {
        let list = "-----BEGIN X509 CRL-----\nMAA=\n-----END X509 CRL-----\n";
        let count = |second: &[u8]| {
            let file = [list.as_bytes(), second].concat();
            sections_or_der::<CertificateRevocationListDer<'_>>(&file, "X509 CRL-----").map(|it| it.len())
        };
        assert_eq!(count(list.as_bytes()), Some(2));

        assert_eq!(count(&list.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()), None);
        assert_eq!(count(format!("\u{feff}{list}").as_bytes()), None);
        assert_eq!(count(format!("  {list}").as_bytes()), None);
    }
}
