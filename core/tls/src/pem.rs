//! Reads certificates, keys and revocation lists from DER files, or from PEM files in any text encoding and layout.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::certificate::{Facts, Role, trusted_for};
use crate::{TlsError, unusable};

pub(crate) const LIST: &str = "the revocation list";
/// The first byte of a DER file.
const DER_SEQUENCE: u8 = 0x30;
const BEGIN: &str = "-----BEGIN ";
const BEGIN_IN_BASE64: &str = "LS0tLS1";
const ENCRYPTED: &str = "it is encrypted: remove the passphrase with `openssl pkey -in FILE -out plain.key`";

/// Reads the certificates in a file. The result is never empty.
///
/// # Errors
/// If the file cannot be read, is damaged, or contains no certificate for `role`.
pub fn certificates(path: &Path, role: Role) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read("the certificate", path, |bytes| {
        let text = ascii(bytes);
        let mut found = Vec::new();
        for section in sections(&text) {
            if matches!(section.label, "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE") {
                let bytes = section.bytes()?;
                Facts::of(&bytes).ok_or_else(|| section.damaged())?;
                found.extend(trusted_for(role, &bytes).map(|der| der.to_vec().into()));
            }
        }
        if found.is_empty() && Facts::of(bytes).is_some() {
            found.push(bytes.to_vec().into());
        }
        if found.is_empty() { Err(describe_contents(&text)) } else { Ok(found) }
    })
}

/// Reads the first private key in a file.
pub(crate) fn key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    read("the private key", path, |bytes| {
        let text = ascii(bytes);
        let is_key = |label| matches!(label, "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY");
        match sections(&text).find(|section| is_key(section.label)) {
            Some(section) if section.rest.contains(",ENCRYPTED") => Err(ENCRYPTED.to_owned()),
            // Detect the format from the content, because some programs write one format under the label of another.
            Some(section) => section.bytes()?.try_into().map_err(|_| section.damaged()),
            None => bytes.to_vec().try_into().map_err(|_| describe_contents(&text)),
        }
    })
}

/// Reads the revocation lists in a file. The result is never empty.
pub(crate) fn revocations(path: &Path) -> Result<Vec<Vec<u8>>, TlsError> {
    read(LIST, path, |bytes| {
        let text = ascii(bytes);
        let lists = sections(&text).filter(|section| section.label == "X509 CRL");
        match lists.map(|section| section.bytes()).collect::<Result<Vec<_>, _>>()? {
            lists if !lists.is_empty() => Ok(lists),
            _ if bytes.first() == Some(&DER_SEQUENCE) => Ok(vec![bytes.to_vec()]),
            _ => Err(describe_contents(&text)),
        }
    })
}

fn read<T>(what: &str, path: &Path, take: impl Fn(&[u8]) -> Result<T, String>) -> Result<T, TlsError> {
    let name = path.to_string_lossy();
    if name.contains(BEGIN) || name.starts_with(BEGIN_IN_BASE64) {
        // Do not echo the argument, because it may be a private key.
        return Err(TlsError(format!("cannot use {what}: expected a file name, but got PEM data")));
    }
    let bytes = std::fs::read(path).map_err(|error| unusable(what, path, error))?;
    take(&bytes).map_err(|reason| unusable(what, path, reason))
}

/// Extracts the ASCII characters, which are all that matters in PEM. This handles UTF-16, comments in Latin-1, and
/// files that were concatenated with their byte-order marks. It also accepts `\n` escapes in text copied from JSON.
fn ascii(bytes: &[u8]) -> String {
    let text: String =
        bytes.iter().filter(|byte| matches!(byte, 1..=0x7f)).map(|byte| char::from(*byte)).collect();
    // Skip sections that are commented out, so that they are not trusted.
    let lines = text.split_inclusive(['\n', '\r']).filter(|line| {
        let before =
            line.split_once(BEGIN).map_or("", |(before, _)| before).trim_matches([' ', '\t', '"', '\'']);
        before.is_empty() || before.starts_with("-----END ")
    });
    lines.collect::<String>().replace("\\n", "\n").replace("\\r", "\n")
}

struct Section<'a> {
    label: &'a str,
    /// The text after the label, up to the next section.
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
        format!("its {} is damaged or truncated", self.label)
    }
}

/// Describes what a file contains instead of the expected item.
fn describe_contents(text: &str) -> String {
    let reason = match sections(text).map(|section| section.label).last() {
        None if text.trim().is_empty() => "the file is empty",
        None if text.starts_with(BEGIN_IN_BASE64) => "it is base64-encoded PEM: decode it with `base64 -d`",
        None => {
            "it is neither PEM nor DER; convert a .p12 or .pfx file with `openssl pkcs12 -in FILE -nodes`"
        }
        Some("ENCRYPTED PRIVATE KEY") => ENCRYPTED,
        Some("PKCS7") => "it is PKCS#7: extract the certificates with `openssl pkcs7 -in FILE -print_certs`",
        Some("CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST") => {
            "it is a certificate signing request: have a CA sign it first"
        }
        Some("TRUSTED CERTIFICATE") => "its certificates are marked as not trusted for this purpose",
        Some(label) => return format!("the file does not contain one; it holds {label:.40}"),
    };
    reason.to_owned()
}
