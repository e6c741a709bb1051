//! Reads the fields of an X.509 certificate that rustls does not expose.
//!
//! The input is an operator's file or a certificate from the network. `x509-parser` parses it
//! (`docs/internals/design/security.md`), and none of its types appear in the public API.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509CertificateParser;
use x509_parser::extensions::{AuthorityKeyIdentifier, ExtendedKeyUsage, GeneralName, KeyIdentifier};
use x509_parser::nom::Parser;
use x509_parser::oid_registry::{
    OID_X509_COMMON_NAME, OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER, OID_X509_EXT_BASIC_CONSTRAINTS,
    OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_SUBJECT_ALT_NAME, OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
};

use crate::der::{self, elements, has_type, sequence};

/// The side of a connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Server,
    Client,
}

impl Role {
    fn is_listed_in(self, purposes: &ExtendedKeyUsage<'_>) -> bool {
        match self {
            Self::Server => purposes.server_auth,
            Self::Client => purposes.client_auth,
        }
    }
}

/// The parsed fields of a certificate.
pub struct Facts<'a> {
    /// The validity period, in seconds since the Unix epoch. Earlier times are 0.
    pub valid: RangeInclusive<u64>,
    /// The serial number as it is encoded, without tag and length.
    pub serial: &'a [u8],
    /// Whether the version field is absent.
    pub(crate) is_version_1: bool,
    /// The encoded issuer and subject, without tag and length. Names are compared byte for byte.
    pub(crate) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// The content of the public key's `AlgorithmIdentifier`, which is how rustls identifies algorithms.
    pub(crate) key_algorithm: &'a [u8],
    /// The public key, or `None` if it is not a whole number of bytes.
    pub(crate) key: Option<&'a [u8]>,
    extensions: Extensions<'a>,
}

/// The encoded values of the extensions that are used. Each is parsed on demand, so that a malformed extension affects
/// only the result that depends on it.
struct Extensions<'a> {
    alternative_names: Option<&'a [u8]>,
    basic_constraints: Option<&'a [u8]>,
    extended_key_usage: Option<&'a [u8]>,
    subject_key_id: Option<&'a [u8]>,
    authority_key_id: Option<&'a [u8]>,
}

impl<'a> Facts<'a> {
    /// Parses a DER certificate, ignoring any bytes after it. Returns `None` if it is malformed. The signature is not
    /// verified.
    #[must_use]
    pub fn of(certificate: &'a [u8]) -> Option<Self> {
        let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
        let parsed = parser.parse(certificate).ok()?.1.tbs_certificate;
        let extension = |oid| der::extension(parsed.extensions(), &oid);

        // Take the names as raw bytes, because the library silently ends a name at its first empty component.
        let mut fields = elements(sequence(sequence(certificate)?)?).peekable();
        let is_version_1 = fields.next_if(der::is_tagged_zero).is_none();
        let [_serial, _signature, issuer, _validity, subject, key_info] =
            std::array::from_fn(|_| fields.next().map(|field| field.data));
        let mut key_info = elements(key_info?);

        Some(Self {
            valid: der::unix_seconds(parsed.validity.not_before)
                ..=der::unix_seconds(parsed.validity.not_after),
            serial: parsed.raw_serial(),
            is_version_1,
            issuer: issuer?,
            subject: subject?,
            key_algorithm: key_info.next()?.data,
            key: key_info.next()?.data.strip_prefix(&[0]),
            extensions: Extensions {
                alternative_names: extension(OID_X509_EXT_SUBJECT_ALT_NAME),
                basic_constraints: extension(OID_X509_EXT_BASIC_CONSTRAINTS),
                extended_key_usage: extension(OID_X509_EXT_EXTENDED_KEY_USAGE),
                subject_key_id: extension(OID_X509_EXT_SUBJECT_KEY_IDENTIFIER),
                authority_key_id: extension(OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER),
            },
        })
    }

    /// Returns the subject's last (most specific) common name, if it is a `UTF8String`, `PrintableString` or
    /// `IA5String`. A name of another type, such as `BMPString` or `TeletexString`, is `None`.
    #[must_use]
    pub fn common_name(&self) -> Option<&'a str> {
        // The library stops at a malformed attribute, and an earlier name would then become the identity.
        let attributes = elements(self.subject).flat_map(|component| elements(component.data));
        let names = attributes.filter_map(|attribute| {
            let mut fields = elements(attribute.data);
            fields.next().filter(|oid| oid.data == OID_X509_COMMON_NAME.as_bytes())?;
            fields.next()
        });
        let name = names.last().filter(|name| name.header.is_primitive())?;
        let types = [Tag::Utf8String, Tag::PrintableString, Tag::Ia5String];
        std::str::from_utf8(name.data).ok().filter(|_| types.into_iter().any(|tag| has_type(&name, tag)))
    }

    /// Returns the subject alternative names that are text: DNS names, email addresses and URIs.
    pub fn alternative_names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let names = self.extensions.alternative_names.and_then(sequence).unwrap_or_default();
        let primitive = elements(names).filter(|name| name.header.is_primitive());
        primitive.filter_map(|name| match GeneralName::try_from(name).ok()? {
            GeneralName::DNSName(name) | GeneralName::RFC822Name(name) | GeneralName::URI(name) => Some(name),
            _ => None,
        })
    }

    /// Returns the IP addresses and the DNS names among the subject alternative names.
    #[must_use]
    pub fn hosts(&self) -> (Vec<IpAddr>, Vec<String>) {
        let mut addresses = Vec::new();
        let mut names = Vec::new();
        for name in elements(self.extensions.alternative_names.and_then(sequence).unwrap_or_default()) {
            match GeneralName::try_from(name) {
                Ok(GeneralName::DNSName(name)) => names.push(name.to_owned()),
                Ok(GeneralName::IPAddress(bytes)) => {
                    addresses.extend(<[u8; 4]>::try_from(bytes).map(IpAddr::from));
                    addresses.extend(<[u8; 16]>::try_from(bytes).map(|it| IpAddr::from(it).to_canonical()));
                }
                _ => {}
            }
        }
        (addresses, names)
    }

    /// Whether this certificate's issuer is the subject of `authority`. The signature is not verified.
    #[must_use]
    pub fn names_as_issuer(&self, authority: &Facts<'_>) -> bool {
        self.issuer == authority.subject
    }

    /// Returns the identifier of this certificate's key.
    pub(crate) fn subject_key_id(&self) -> Option<&'a [u8]> {
        der::first(self.extensions.subject_key_id?).map(|KeyIdentifier(id)| id)
    }

    /// Returns the identifier of the key that signed this certificate.
    pub(crate) fn authority_key_id(&self) -> Option<&'a [u8]> {
        let authority: AuthorityKeyIdentifier<'a> = der::first(self.extensions.authority_key_id?)?;
        authority.key_identifier.map(|KeyIdentifier(id)| id)
    }

    pub(crate) fn has_alternative_names(&self) -> bool {
        self.extensions.alternative_names.is_some()
    }

    /// Whether this is a CA certificate. Without basic constraints, a self-issued or version 1 certificate is one.
    #[must_use]
    pub fn is_authority(&self) -> bool {
        let Some(constraints) = self.extensions.basic_constraints else {
            return self.is_version_1 || self.issuer == self.subject;
        };
        // The library's `BasicConstraints` accepts only 0xff as true. OpenSSL accepts every nonzero byte.
        let is_ca = sequence(constraints).and_then(|fields| elements(fields).next());
        is_ca.is_some_and(|is_ca| has_type(&is_ca, Tag::Boolean) && matches!(is_ca.data, [1..=0xff]))
    }

    /// Whether the extended key usage allows `role`. A certificate without that extension allows every role.
    pub(crate) fn is_for(&self, role: Role) -> bool {
        self.extensions
            .extended_key_usage
            .is_none_or(|purposes| der::first(purposes).is_some_and(|purposes| role.is_listed_in(&purposes)))
    }
}
