//! Reads certificate revocation lists (CRLs, RFC 5280 section 5), and checks certificates against them.
//!
//! rustls can check CRLs, but only during a handshake. Open connections would not be checked, and a CRL with a bad
//! signature would load and then reject every client. This module therefore verifies a CRL once, when it is read. A CRL
//! that is past its next update stays in force, and a CA without a CRL has revoked nothing.

use std::collections::BTreeMap;
use std::path::Path;

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::Tag;
use x509_parser::oid_registry::{OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER};
use x509_parser::parse_x509_crl;
use x509_parser::revocation_list::TbsCertList;

use crate::der::{self, elements, sequence};
use crate::{Facts, TlsError, pem, provider, unusable};

const DAMAGED: &str = "it is damaged or truncated";
const PARTIAL: &str = "it is a delta or indirect CRL: use the full CRL of each CA";
const UNSIGNED: &str =
    "it is not signed by a trusted CA; if an intermediate CA signed it, add that CA to the CA file";

/// The revocation lists in a file. The default value has none.
#[derive(Debug, Default)]
pub struct Revoked {
    lists: Vec<Crl>,
    /// The subjects of CAs that are in the trust store but revoked. Clients can omit such a CA from their chain.
    authorities: Vec<Vec<u8>>,
}

#[derive(Debug)]
struct Crl {
    issuer: Vec<u8>,
    /// Distinguishes CAs that have the same name.
    issuer_key_id: Option<Vec<u8>>,
    next_update: Option<u64>,
    /// The revocation time of each serial number.
    serials: BTreeMap<Vec<u8>, u64>,
}

impl Revoked {
    /// Reads the revocation lists in a file, and verifies them against the CAs in `trusted`.
    ///
    /// # Errors
    /// If the file cannot be read, or contains a list that is damaged, partial or not signed by one of these CAs.
    pub fn read(path: &Path, trusted: &[CertificateDer<'_>]) -> Result<Self, TlsError> {
        let authorities: Vec<_> =
            trusted.iter().filter_map(|one| Facts::of(one)).filter(Facts::is_authority).collect();
        let lists = pem::revocations(path)?.into_iter().map(|bytes| Crl::read(&bytes, &authorities));
        let lists = lists.collect::<Result<_, _>>().map_err(|reason| unusable(pem::LIST, path, reason))?;
        let mut revoked = Self { lists, authorities: Vec::new() };
        let revoked_cas = authorities.iter().filter(|ca| revoked.lists.iter().any(|list| list.contains(ca)));
        revoked.authorities = revoked_cas.map(|ca| ca.subject.to_vec()).collect();
        Ok(revoked)
    }

    /// Whether any of the presented certificates is revoked. Items that are not certificates are ignored.
    #[must_use]
    pub fn any<'a>(&self, presented: impl IntoIterator<Item = &'a CertificateDer<'a>>) -> bool {
        !self.is_without_lists()
            && presented.into_iter().filter_map(|one| Facts::of(one)).any(|one| self.contains(&one))
    }

    /// Whether this certificate or its issuer is revoked.
    pub(crate) fn contains(&self, certificate: &Facts<'_>) -> bool {
        self.lists.iter().any(|list| list.contains(certificate))
            || self.authorities.iter().any(|subject| subject == certificate.issuer)
    }

    /// Whether no revocation list is loaded.
    #[must_use]
    pub fn is_without_lists(&self) -> bool {
        self.lists.is_empty()
    }

    /// Returns the earliest next update of any list, in seconds since the Unix epoch.
    #[must_use]
    pub fn next_update(&self) -> Option<u64> {
        self.lists.iter().filter_map(|list| list.next_update).min()
    }

    /// Returns each revoked serial number with its revocation time, in seconds since the Unix epoch.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.lists.iter().flat_map(|list| &list.serials).map(|(serial, since)| (&serial[..], *since))
    }
}

impl Crl {
    fn read(bytes: &[u8], authorities: &[Facts<'_>]) -> Result<Self, &'static str> {
        let Ok(([], parsed)) = parse_x509_crl(bytes) else { return Err(DAMAGED) };
        let list = &parsed.tbs_cert_list;
        let signed = Signature::of(bytes).ok_or(DAMAGED)?;
        let issuer = authorities
            .iter()
            .find(|ca| ca.subject == signed.issuer && signed.verifies(list.as_ref(), ca))
            .ok_or(UNSIGNED)?;

        if has_dropped_extensions(list) {
            return Err(DAMAGED);
        }
        if is_partial(list) {
            return Err(PARTIAL);
        }

        let serials = (list.revoked_certificates.iter())
            .map(|entry| (entry.raw_serial().to_vec(), der::unix_seconds(entry.revocation_date)));
        Ok(Self {
            issuer: issuer.subject.to_vec(),
            issuer_key_id: issuer.subject_key_id().map(<[u8]>::to_vec),
            next_update: list.next_update.map(der::unix_seconds),
            serials: serials.collect(),
        })
    }

    fn contains(&self, certificate: &Facts<'_>) -> bool {
        let key_ids = self.issuer_key_id.as_deref().zip(certificate.authority_key_id());
        self.issuer == certificate.issuer
            && key_ids.is_none_or(|(of_list, of_certificate)| of_list == of_certificate)
            && self.serials.contains_key(certificate.serial)
    }
}

/// Whether an entry has a malformed extension. The library then drops all extensions of that entry without an error.
fn has_dropped_extensions(list: &TbsCertList<'_>) -> bool {
    let fields = elements(sequence(list.as_ref()).unwrap_or_default());
    // The entries are the sequence after the signature algorithm and the issuer.
    let entries = fields.filter(|field| der::has_type(field, Tag::Sequence)).nth(2);
    elements(entries.map_or(&[], |entries| entries.data)).zip(&list.revoked_certificates).any(
        |(raw, parsed)| {
            let extensions =
                elements(raw.data).nth(2).map_or(0, |extensions| elements(extensions.data).count());
            extensions != parsed.extensions().len()
        },
    )
}

/// Whether this is a delta CRL, or an indirect CRL with entries for other issuers.
fn is_partial(list: &TbsCertList<'_>) -> bool {
    der::extension(list.extensions(), &OID_X509_EXT_DELTA_CRL_INDICATOR).is_some()
        || (list.revoked_certificates.iter())
            .any(|entry| der::extension(entry.extensions(), &OID_X509_EXT_ISSUER).is_some())
}

/// A CRL's issuer and signature as raw bytes, which is the form that [`Facts`] and rustls use.
struct Signature<'a> {
    issuer: &'a [u8],
    algorithm: &'a [u8],
    value: &'a [u8],
}

impl<'a> Signature<'a> {
    fn of(crl: &'a [u8]) -> Option<Self> {
        let mut parts = elements(sequence(crl)?).map(|part| part.data);
        let list = parts.next()?;
        let algorithm = parts.next()?;
        let value = parts.next()?.strip_prefix(&[0])?;
        // The issuer follows the optional version and the signature algorithm.
        let issuer = elements(list).skip_while(|field| der::has_type(field, Tag::Integer)).nth(1)?.data;
        Some(Self { issuer, algorithm, value })
    }

    /// Whether this is a valid signature of `message` by the key of `ca`.
    fn verifies(&self, message: &[u8], ca: &Facts<'_>) -> bool {
        let Some(key) = ca.key else { return false };
        provider().signature_verification_algorithms.all.iter().any(|algorithm| {
            *algorithm.signature_alg_id() == *self.algorithm
                && *algorithm.public_key_alg_id() == *ca.key_algorithm
                && algorithm.verify_signature(key, message, self.value).is_ok()
        })
    }
}
