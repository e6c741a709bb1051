//! Revocation lists (RFC 5280, 5): the certificates that their authorities have taken back.
//!
//! rustls could judge them, but only within a handshake: open connections would go unjudged, and a list with a bad signature
//! would be taken and then refuse everybody. So a list is verified once, when it is read. One that is past its next update
//! stays in force, and an authority without a list has revoked nothing.

use std::collections::BTreeMap;
use std::path::Path;

use rustls::pki_types::CertificateDer;

use crate::der::{self, SEQUENCE, element, elements, sequence};
use crate::{Facts, TlsError, pem, provider, unusable};

const INTEGER: u8 = 0x02;
const TIMES: [u8; 2] = [0x17, 0x18];
const EXTENSIONS: u8 = 0xa0;
const DELTA: &[u8] = &[0x55, 0x1d, 0x1b];
const OTHER_ISSUER: &[u8] = &[0x55, 0x1d, 0x1d];

const DAMAGED: &str = "it is damaged or cut short";
const PARTIAL: &str = "it is a delta or an indirect list: give the full one of each authority";
const UNSIGNED: &str =
    "none of the trusted authorities has signed it; an intermediate one must be in their file, too";

/// The lists of a file. The default has none.
#[derive(Debug, Default)]
pub struct Revoked {
    lists: Vec<List>,
    /// Subjects of authorities that are trusted by their file and revoked all the same: clients need not show those.
    authorities: Vec<Vec<u8>>,
}

#[derive(Debug)]
struct List {
    issuer: Vec<u8>,
    /// Tells two authorities of one name apart.
    issuer_key: Option<Vec<u8>>,
    next_update: Option<u64>,
    /// Since when each is revoked.
    serials: BTreeMap<Vec<u8>, u64>,
}

impl Revoked {
    /// # Errors
    /// The file cannot be read, or holds a list that none of these authorities has signed.
    pub fn read(path: &Path, trusted: &[CertificateDer<'_>]) -> Result<Self, TlsError> {
        let authorities: Vec<_> =
            trusted.iter().filter_map(|one| Facts::of(one)).filter(Facts::is_authority).collect();
        let lists = pem::revocations(path)?.into_iter().map(|bytes| List::read(&bytes, &authorities));
        let lists = lists.collect::<Result<_, _>>().map_err(|reason| unusable(pem::LIST, path, reason))?;
        let mut revoked = Self { lists, authorities: Vec::new() };
        let gone = authorities.iter().filter(|one| revoked.lists.iter().any(|list| list.has(one)));
        revoked.authorities = gone.map(|one| one.subject.to_vec()).collect();
        Ok(revoked)
    }

    /// Whether one of the certificates that somebody has shown is revoked.
    #[must_use]
    pub fn any<'a>(&self, presented: impl IntoIterator<Item = &'a CertificateDer<'a>>) -> bool {
        !self.is_without_lists()
            && presented.into_iter().filter_map(|one| Facts::of(one)).any(|one| {
                self.lists.iter().any(|list| list.has(&one))
                    || self.authorities.iter().any(|gone| gone == one.issuer)
            })
    }

    #[must_use]
    pub fn is_without_lists(&self) -> bool {
        self.lists.is_empty()
    }

    /// When the first of the lists was to be replaced, in seconds of the Unix epoch.
    #[must_use]
    pub fn next_update(&self) -> Option<u64> {
        self.lists.iter().filter_map(|list| list.next_update).min()
    }

    /// Each serial number, and since when it is revoked.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.lists.iter().flat_map(|list| &list.serials).map(|(serial, since)| (&serial[..], *since))
    }
}

impl List {
    fn read(bytes: &[u8], authorities: &[Facts<'_>]) -> Result<Self, &'static str> {
        let signed = Signed::of(bytes).ok_or(DAMAGED)?;
        let (mut list, is_partial) = Self::of(signed.text).ok_or(DAMAGED)?;
        let issuer = authorities.iter().find(|one| one.subject == list.issuer && signed.is_by(one).is_some());
        list.issuer_key = issuer.ok_or(UNSIGNED)?.own_key().map(<[u8]>::to_vec);
        if is_partial { Err(PARTIAL) } else { Ok(list) }
    }

    /// With whether it is not the whole list of its signer.
    fn of(text: &[u8]) -> Option<(Self, bool)> {
        let mut fields = elements(sequence(text)?).peekable();
        fields.next_if(|(tag, _)| *tag == INTEGER);
        // Behind the signature algorithm, and before the time at which it was made.
        let issuer = fields.nth(1)?.1.to_vec();
        der::time(fields.next()?.1)?;
        let next_update = match fields.next_if(|(tag, _)| TIMES.contains(tag)) {
            Some((_, time)) => Some(der::time(time)?),
            None => None,
        };
        let (mut serials, mut is_partial) = (BTreeMap::new(), false);
        let mut entries = fields.next_if(|(tag, _)| *tag == SEQUENCE).map_or(&[][..], |(_, entries)| entries);
        while !entries.is_empty() {
            let (_, entry, rest) = element(entries)?;
            let mut parts = elements(entry);
            serials.insert(parts.next()?.1.to_vec(), der::time(parts.next()?.1)?);
            is_partial |= parts.any(|(_, extensions)| der::value(extensions, OTHER_ISSUER).is_some());
            entries = rest;
        }
        if let Some((tag, extensions)) = fields.next() {
            is_partial |= der::value(sequence(extensions).filter(|_| tag == EXTENSIONS)?, DELTA).is_some();
        }
        Some((Self { issuer, issuer_key: None, next_update, serials }, is_partial))
    }

    fn has(&self, certificate: &Facts<'_>) -> bool {
        let keys = self.issuer_key.as_deref().zip(certificate.issuer_key());
        self.issuer == certificate.issuer
            && keys.is_none_or(|(ours, its)| ours == its)
            && self.serials.contains_key(certificate.serial)
    }
}

struct Signed<'a> {
    text: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    fn of(bytes: &'a [u8]) -> Option<Self> {
        let (SEQUENCE, all, []) = element(bytes)? else { return None };
        let (_, _, behind) = element(all)?;
        let mut rest = elements(behind);
        let (algorithm, signature) = (rest.next()?.1, rest.next()?.1.strip_prefix(&[0])?);
        Some(Self { text: &all[..all.len() - behind.len()], algorithm, signature })
    }

    fn is_by(&self, authority: &Facts<'_>) -> Option<()> {
        let mut parts = elements(authority.key);
        let (kind, key) = (parts.next()?.1, parts.next()?.1.strip_prefix(&[0])?);
        let all = provider().signature_verification_algorithms.all.iter();
        all.filter(|one| *one.signature_alg_id() == *self.algorithm && *one.public_key_alg_id() == *kind)
            .find_map(|one| one.verify_signature(key, self.text, self.signature).ok())
    }
}
