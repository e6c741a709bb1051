//! Files of certificates and keys, however they were saved: PEM in any encoding and layout, or DER.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::der::{self, Facts, Role};
use crate::{TlsError, unusable};

pub(crate) const LIST: &str = "the revocation list";
const BEGIN: &str = "-----BEGIN ";
const ENCRYPTED: &str = "it is encrypted: `openssl pkey -in FILE -out plain.key` takes the passphrase off";

/// The certificates of a file; at least one.
///
/// # Errors
/// The file cannot be read, is damaged, or holds something else.
pub fn certificates(path: &Path, role: Role) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read("the certificate", path, |bytes| {
        let text = ascii(bytes);
        let mut found = Vec::new();
        for section in sections(&text) {
            if matches!(section.label, "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE") {
                let bytes = section.bytes()?;
                Facts::of(&bytes).ok_or_else(|| section.damaged())?;
                found.extend(der::trusted_for(role, &bytes).map(|der| der.to_vec().into()));
            }
        }
        if found.is_empty() && Facts::of(bytes).is_some() {
            found.push(bytes.to_vec().into());
        }
        if found.is_empty() { Err(instead(&text)) } else { Ok(found) }
    })
}

/// The first key of a file.
pub(crate) fn key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    read("the private key", path, |bytes| {
        let text = ascii(bytes);
        let is_key = |label| matches!(label, "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY");
        match sections(&text).find(|section| is_key(section.label)) {
            Some(section) if section.rest.contains(",ENCRYPTED") => Err(ENCRYPTED.to_owned()),
            // By its content: programs write one form under the label of another.
            Some(section) => section.bytes()?.try_into().map_err(|_| section.damaged()),
            None => bytes.to_vec().try_into().map_err(|_| instead(&text)),
        }
    })
}

/// The revocation lists of a file; at least one.
pub(crate) fn revocations(path: &Path) -> Result<Vec<Vec<u8>>, TlsError> {
    read(LIST, path, |bytes| {
        let text = ascii(bytes);
        let lists = sections(&text).filter(|section| section.label == "X509 CRL");
        match lists.map(|section| section.bytes()).collect::<Result<Vec<_>, _>>()? {
            lists if !lists.is_empty() => Ok(lists),
            _ if bytes.first() == Some(&der::SEQUENCE) => Ok(vec![bytes.to_vec()]),
            _ => Err(instead(&text)),
        }
    })
}

fn read<T>(what: &str, path: &Path, take: impl Fn(&[u8]) -> Result<T, String>) -> Result<T, TlsError> {
    if path.to_string_lossy().contains(BEGIN) {
        // Not repeated: it may be a secret.
        return Err(TlsError(format!(
            "cannot use {what}: the name of a file is expected, not what is in it"
        )));
    }
    let bytes = std::fs::read(path).map_err(|error| unusable(what, path, error))?;
    take(&bytes).map_err(|reason| unusable(what, path, reason))
}

/// All that counts in PEM is ASCII. So this reads UTF-16, comments in Latin-1, and files that were joined with their
/// byte-order marks; also what was copied out of JSON, with `\n` for its line ends.
fn ascii(bytes: &[u8]) -> String {
    let text: String =
        bytes.iter().filter(|byte| matches!(byte, 1..=0x7f)).map(|byte| char::from(*byte)).collect();
    // What is commented out is not trusted.
    let lines = text.split_inclusive(['\n', '\r']).filter(|line| {
        let before =
            line.split_once(BEGIN).map_or("", |(before, _)| before).trim_matches([' ', '\t', '"', '\'']);
        before.is_empty() || before.starts_with("-----END ")
    });
    lines.collect::<String>().replace("\\n", "\n").replace("\\r", "\n")
}

struct Section<'a> {
    label: &'a str,
    /// Up to the next section.
    rest: &'a str,
}

fn sections(text: &str) -> impl Iterator<Item = Section<'_>> {
    let begun = text.split(BEGIN).skip(1).filter_map(|section| section.split_once("-----"));
    begun.map(|(label, rest)| Section { label, rest })
}

impl Section<'_> {
    fn bytes(&self) -> Result<Vec<u8>, String> {
        let (body, _) = self.rest.split_once("-----END ").ok_or_else(|| self.damaged())?;
        let body: String = body.split_whitespace().collect();
        STANDARD_NO_PAD.decode(body.trim_end_matches('=')).map_err(|_| self.damaged())
    }

    fn damaged(&self) -> String {
        format!("its {} is damaged or cut short", self.label)
    }
}

/// What a file holds in the place of what was looked for.
fn instead(text: &str) -> String {
    let reason = match sections(text).map(|section| section.label).last() {
        None if text.trim().is_empty() => "the file is empty",
        None if text.starts_with("LS0tLS1") => "it is PEM in base64: `base64 -d` unpacks it",
        None => "it is neither PEM nor DER; `openssl pkcs12 -in FILE -nodes` makes PEM of a .p12 or .pfx",
        Some("ENCRYPTED PRIVATE KEY") => ENCRYPTED,
        Some("PKCS7") => "it is PKCS#7: `openssl pkcs7 -in FILE -print_certs` takes the certificates out",
        Some("CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST") => {
            "it is a request, which an authority has yet to sign"
        }
        Some("TRUSTED CERTIFICATE") => "it holds certificates that are marked as not for this use",
        Some(label) => return format!("there is none in the file, which holds {label:.40}"),
    };
    reason.to_owned()
}
