//! Helpers on top of `x509-parser`, for the raw bytes and the structures that it does not expose.

use x509_parser::asn1_rs::{Any, Class, FromDer, Tag};
use x509_parser::extensions::X509Extension;
use x509_parser::oid_registry::Oid;
use x509_parser::time::ASN1Time;

/// Parses the value at the start of `input`, and ignores what follows it.
pub(crate) fn first<'a, T: FromDer<'a, E>, E>(input: &'a [u8]) -> Option<T> {
    T::from_der(input).ok().map(|(_, value)| value)
}

/// Parses consecutive elements of any type, up to the end of `input` or the first malformed one.
pub(crate) fn elements(mut input: &[u8]) -> impl Iterator<Item = Any<'_>> {
    std::iter::from_fn(move || {
        let (rest, value) = Any::from_der(input).ok()?;
        input = rest;
        Some(value)
    })
}

/// Returns the content of the `SEQUENCE` at the start of `input`.
pub(crate) fn sequence(input: &[u8]) -> Option<&[u8]> {
    elements(input).next().filter(|element| has_type(element, Tag::Sequence)).map(|element| element.data)
}

/// Whether `element` has this built-in ASN.1 type.
pub(crate) fn has_type(element: &Any<'_>, tag: Tag) -> bool {
    element.class() == Class::Universal && element.tag() == tag
}

/// Whether `element` has the context-specific tag `[0]`.
pub(crate) fn is_tagged_zero(element: &Any<'_>) -> bool {
    element.class() == Class::ContextSpecific && element.tag() == Tag(0)
}

/// Returns the encoded value of an extension. If the extension is repeated, the last one counts.
pub(crate) fn extension<'a>(extensions: &[X509Extension<'a>], oid: &Oid<'_>) -> Option<&'a [u8]> {
    extensions.iter().rfind(|extension| extension.oid == *oid).map(|extension| extension.value)
}

/// Converts a time to seconds since the Unix epoch. Earlier times become 0.
pub(crate) fn unix_seconds(time: ASN1Time) -> u64 {
    u64::try_from(time.timestamp()).unwrap_or(0)
}
